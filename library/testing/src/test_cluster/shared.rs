//! The state of a run that replicas reach through their transport and their host: the clock, the
//! messages in flight and the history.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::task::{Wake, Waker};

use futures_util::task::AtomicWaker;
use littleraft::Cluster;
use littleraft::transport::{Inbox, Message, MessageClass};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;

use super::conditions::Conditions;
use crate::internal::random::{Random, hash};

/// The number of events that the report of a failure shows.
const HISTORY_MAX: usize = 25;

pub(super) struct Shared {
    pub(super) origin: Instant,
    /// Wakes the future that runs the processes and delivers the messages.
    pub(super) driver: AtomicWaker,
    /// The last host that began to sync its log.
    pub(super) syncs: watch::Sender<u64>,
    /// The last host that began to commit its state machine.
    pub(super) commits: watch::Sender<u64>,
    state: Mutex<State>,
}

pub(super) struct State {
    pub(super) random: Random,
    pub(super) conditions: Conditions,
    /// The first failed check. It is raised later, because the replica would mistake the panic for
    /// one of its state machine.
    pub(super) failure: Option<Box<dyn Any + Send>>,
    /// A hash of all delivered messages and their times.
    pub(super) trace: u64,
    pub(super) history: VecDeque<String>,
    /// The host that has led each term, by cluster and term.
    pub(super) leaders: BTreeMap<(u64, u64), u64>,
    /// The started transports by number, each with its host. If several have the same address, the
    /// oldest one receives.
    listeners: BTreeMap<u64, (u64, Box<dyn Listener>)>,
    /// The messages by arrival time and number.
    in_flight: BTreeMap<(u64, u64), InFlight>,
    last_number: u64,
}

struct InFlight {
    /// The sending host.
    from: u64,
    /// The number of the receiving listener.
    listener: u64,
    payload: Payload,
}

pub(super) enum Payload {
    Message(Message),
    /// A frame between two hosts with groups.
    #[cfg(feature = "groups")]
    Frame(MessageClass, Vec<u8>),
}

impl Payload {
    fn class_and_bytes(&self) -> (MessageClass, usize) {
        match self {
            Self::Message(message) => (message.class(), message.size()),
            #[cfg(feature = "groups")]
            Self::Frame(class, frame) => (*class, frame.len()),
        }
    }

    fn hash(&self, seed: u64) -> u64 {
        match self {
            Self::Message(message) => hash(seed, &message.to_bytes()),
            #[cfg(feature = "groups")]
            Self::Frame(_, frame) => hash(seed, frame),
        }
    }
}

/// The receiving side of a transport. It drops the kind of payload that it does not use.
pub(super) trait Listener: Send {
    fn address(&self) -> &str;
    fn deliver(&self, payload: Payload);
    fn crashed(&self, address: &str);
}

impl Listener for Inbox {
    fn address(&self) -> &str {
        self.address()
    }

    fn deliver(&self, payload: Payload) {
        match payload {
            Payload::Message(message) => self.deliver(message),
            #[cfg(feature = "groups")]
            Payload::Frame(..) => {}
        }
    }

    fn crashed(&self, address: &str) {
        self.crashed(address);
    }
}

impl Shared {
    pub(super) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self {
            origin: Instant::now(),
            driver: AtomicWaker::new(),
            syncs: watch::Sender::new(0),
            commits: watch::Sender::new(0),
            state: Mutex::new(State {
                random: Random::new(seed),
                conditions: Conditions::default(),
                failure: None,
                trace: 0,
                history: VecDeque::new(),
                leaders: BTreeMap::new(),
                listeners: BTreeMap::new(),
                in_flight: BTreeMap::new(),
                last_number: 0,
            }),
        })
    }

    /// Returns the nanoseconds since the start of the run.
    pub(super) fn now(&self) -> u64 {
        self.origin.elapsed().as_nanos() as u64
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn waker(self: &Arc<Self>) -> Waker {
        self.clone().into()
    }

    /// Adds an event to the history.
    pub(super) fn record(&self, event: String) {
        let seconds = self.origin.elapsed().as_secs_f64();
        let history = &mut self.lock().history;
        if history.len() == HISTORY_MAX {
            history.pop_front();
        }
        history.push_back(format!("{seconds:>9.3} s  {event}"));
    }

    /// Panics if a check has failed.
    pub(super) fn raise_failure(&self) {
        let failure = self.lock().failure.take();
        if let Some(panic) = failure {
            resume_unwind(panic);
        }
    }

    /// Delivers the messages that are due, unless their link has been cut in the meantime.
    pub(super) fn deliver(&self, now: u64) {
        let state = &mut *self.lock();
        while let Some(next) = state.in_flight.first_entry()
            && next.key().0 <= now
        {
            let InFlight { from, listener, payload } = next.remove();
            if let Some((to, listener)) = state.listeners.get(&listener)
                && !state.conditions.network.cut.contains(&(from, *to))
            {
                state.trace = payload.hash(state.trace ^ now);
                listener.deliver(payload);
            }
        }
    }

    pub(super) fn next_arrival(&self) -> Option<u64> {
        self.lock().in_flight.keys().next().map(|(at, _)| *at)
    }

    /// Reports a crash to the hosts that can reach `host`, as TCP does if the host itself is up.
    pub(super) fn report_crash(&self, host: u64) {
        let state = self.lock();
        for (_, crashed) in state.listeners.values().filter(|(own, _)| *own == host) {
            for (peer, listener) in state.listeners.values() {
                if *peer != host && !state.conditions.network.cut.contains(&(host, *peer)) {
                    listener.crashed(crashed.address());
                }
            }
        }
    }

    /// Returns whether a replica on this host has started its simulated transport.
    pub(super) fn is_listening(&self, host: u64) -> bool {
        self.lock().listeners.values().any(|(own, _)| *own == host)
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.driver.wake();
    }
}

impl State {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

/// The transport of one replica. Like TCP, it preserves the order of the messages on each link.
pub(super) struct Transport {
    pub(super) shared: Arc<Shared>,
    pub(super) host: u64,
    /// The number of its listener, once it has started.
    pub(super) number: Option<u64>,
}

impl Transport {
    pub(super) fn listen(&mut self, listener: impl Listener + 'static) {
        let mut state = self.shared.lock();
        let number = state.next_number();
        state.listeners.insert(number, (self.host, Box::new(listener)));
        self.number = Some(number);
    }

    pub(super) fn transmit(&self, address: &str, payload: Payload) {
        let state = &mut *self.shared.lock();
        let mut listeners = state.listeners.iter();
        let Some((&listener, &(to, _))) =
            listeners.find(|(_, (_, other))| other.address() == address)
        else {
            return;
        };
        let link = (self.host, to);
        if state.conditions.network.cut.contains(&link) {
            return;
        }
        let (class, bytes) = payload.class_and_bytes();
        let arrival =
            state.conditions.arrival(self.shared.now(), link, class, bytes, &mut state.random);
        let key = (arrival, state.next_number());
        state.in_flight.insert(key, InFlight { from: self.host, listener, payload });
        self.shared.driver.wake();
    }
}

impl Cluster for Transport {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.listen(inbox);
        Ok(())
    }

    fn send(&self, address: &str, message: Message) {
        self.transmit(address, Payload::Message(message));
    }

    fn max_message_bytes(&self) -> usize {
        littleraft_core::Message::DEFAULT_BYTES_MAX
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            let listener = self.shared.lock().listeners.remove(&number);
            drop(listener);
        }
    }
}
