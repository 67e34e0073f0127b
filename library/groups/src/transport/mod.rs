//! The connections that all groups of a host share.
//!
//! Each group sends through its [`Link`] into the outbox (`outbox.rs`), whose frames (`frame.rs`)
//! go to the [`Network`] (`tcp.rs`). The [`Endpoint`] passes incoming messages to their groups, and
//! reports failed hosts to all of them (`peers.rs`). The manager receives the messages that concern
//! the life of a group (`signals.rs`).

mod frame;
mod outbox;
mod peers;
mod signals;
pub(crate) mod tcp;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use littleraft::Cluster;
use littleraft::internal::{Host, yield_now};
use littleraft::transport::{Inbox, Message, MessageClass};
use littleraft_core::DecodeError;
use littleraft_core::message::Body;
use parking_lot::{Mutex, RwLock};

pub(crate) use self::frame::Report;
use self::frame::{Frame, HostHeartbeat};
use self::outbox::Outbox;
use self::peers::{Failure, Peers, Reason};
pub(crate) use self::peers::{PeerStatus, TICK};
use self::signals::Signals;
pub(crate) use self::signals::{Contact, Signal};
use crate::departure::{Departure, Notice};
use crate::error::Error;
use crate::runtime::defer_wakeups;

/// Carries frames to other hosts, and passes their frames to an [`Endpoint`].
pub trait Network: Send + Sync {
    /// Sends or drops a frame, without blocking. Frames of one class should stay in order.
    fn send(&self, address: &str, class: MessageClass, frame: &[u8]);

    /// Returns whether addresses must be `host:port`.
    fn is_tcp(&self) -> bool {
        false
    }
}

/// The end of all connections on one host.
pub struct Endpoint {
    pub(crate) id: u64,
    process: u64,
    host: Arc<dyn Host>,
    network: RwLock<Option<Box<dyn Network>>>,
    /// The groups that have a link.
    inboxes: RwLock<BTreeMap<u64, Route>>,
    outbox: Outbox,
    peers: Mutex<Peers>,
    signals: Mutex<Signals>,
}

struct Route {
    /// A group that is being opened or removed has none.
    inbox: Option<Inbox>,
    /// The last departure, if the group has been on this host before.
    departure: Option<Departure>,
}

littleraft_core::impl_debug!(Endpoint { id });

/// The methods that a [`Network`] calls.
impl Endpoint {
    /// Handles a frame from another host.
    ///
    /// # Errors
    ///
    /// Fails if the frame is malformed, in which case none of it is used.
    pub fn receive(&self, frame: &[u8]) -> Result<(), DecodeError> {
        match frame::decode(frame)? {
            Frame::HostHeartbeat(heartbeat) => {
                let failures = self.peers.lock().handle_heartbeat(self.host.monotonic(), heartbeat);
                self.report(failures);
            }
            Frame::Messages(messages) => defer_wakeups(|| {
                for (group, message) in messages {
                    self.deliver(group, message);
                }
            }),
        }
        Ok(())
    }

    /// Reports that the process at `address` has probably ended.
    pub fn crashed(&self, address: &str) {
        let failure = self.peers.lock().handle_crash(address);
        self.report(failure);
    }

    fn handshake_failed(&self) {
        self.signals.lock().missed_at = self.host.monotonic();
    }

    fn connection_failed(&self, address: &str, reason: Reason) {
        self.peers.lock().handle_error(address, reason);
    }
}

impl Endpoint {
    pub(crate) fn new(id: u64, host: Arc<dyn Host>) -> Arc<Self> {
        Arc::new(Self {
            id,
            process: host.random(),
            signals: Mutex::new(Signals::new(host.monotonic())),
            host,
            network: RwLock::default(),
            inboxes: RwLock::default(),
            outbox: Outbox::default(),
            peers: Mutex::default(),
        })
    }

    pub(crate) fn connect(&self, network: Box<dyn Network>) {
        *self.network.write() = Some(network);
    }

    /// Releases the port, and ends [`send_frames`](Self::send_frames).
    pub(crate) fn close(&self) {
        self.outbox.close();
        let network = self.network.write().take();
        drop(network);
    }

    /// Returns the transport of a group. Until its last clone is dropped, the group cannot have
    /// another.
    pub(crate) fn link(self: &Arc<Self>, group: u64) -> Result<Link, Error> {
        let mut inboxes = self.inboxes.write();
        if inboxes.contains_key(&group) {
            return Err(Error::InUse(group));
        }
        inboxes.insert(group, Route { inbox: None, departure: None });
        Ok(Link(Arc::new(Registration { endpoint: self.clone(), group })))
    }

    pub(crate) fn link_count(&self) -> usize {
        self.inboxes.read().len()
    }

    /// Returns the working groups that list this host, but have recently not run on it.
    pub(crate) fn absent_groups(&self) -> Vec<u64> {
        self.signals.lock().absent()
    }

    pub(crate) fn is_absent(&self, group: u64) -> bool {
        self.signals.lock().is_absent(group)
    }

    pub(crate) fn silence(&self) -> Option<Duration> {
        self.signals.lock().silence(self.host.monotonic())
    }

    pub(crate) fn take_signals(&self) -> Vec<(u64, Signal)> {
        self.signals.lock().take()
    }

    pub(crate) fn notify(&self, address: &str, group: u64, notice: &Notice) {
        self.outbox.push_notice(address, group, notice);
    }

    /// Sends the ends of the clusters that the running groups have replaced to all known hosts. A
    /// cluster whose members have no such record would otherwise run forever.
    pub(crate) fn announce_ends(&self) {
        let addresses = self.addresses();
        for (group, route) in &*self.inboxes.read() {
            let Some(departure) = &route.departure else { continue };
            for cluster in departure.ended() {
                let notice = Notice::Departure(departure.for_cluster(cluster));
                addresses.iter().for_each(|address| self.notify(address, *group, &notice));
            }
        }
    }

    pub(crate) fn is_tcp(&self) -> bool {
        self.network.read().as_ref().is_some_and(|network| network.is_tcp())
    }

    /// Returns each address that a group has recently used.
    pub(crate) fn addresses(&self) -> BTreeSet<String> {
        self.peers.lock().addresses()
    }

    pub(crate) fn unreachable(&self) -> Vec<u64> {
        self.peers.lock().unreachable()
    }

    pub(crate) fn peers(&self) -> BTreeMap<u64, PeerStatus> {
        self.peers.lock().statuses()
    }

    /// Sends the groups' messages until the endpoint is closed.
    pub(crate) async fn send_frames(self: Arc<Self>) {
        while self.outbox.ready().await {
            self.flush();
            yield_now().await;
        }
    }

    pub(crate) fn flush(&self) {
        for (address, classes) in self.outbox.take_frames() {
            for (class, frames) in classes {
                frames.iter().for_each(|frame| self.send(&address, class, frame));
            }
        }
    }

    /// Sends heartbeats with this host's `report`, and reports failed hosts. Call it every
    /// [`TICK`].
    pub(crate) fn tick(&self, report: &Report) {
        let report = report.clone();
        let now = self.host.monotonic();
        let own =
            HostHeartbeat { host: self.id, process: self.process, sent: now, echo: None, report };
        let mut peers = self.peers.lock();
        let failures = peers.tick(self.outbox.take_recipients());
        let heartbeats = peers.heartbeats(&own);
        drop(peers);
        for (address, heartbeat) in heartbeats {
            self.send(&address, MessageClass::Urgent, &heartbeat.to_frame());
        }
        self.report(failures);
        self.signals.lock().expire(now);
    }

    fn send(&self, address: &str, class: MessageClass, frame: &[u8]) {
        if let Some(network) = &*self.network.read() {
            network.send(address, class, frame);
        }
    }

    fn deliver(&self, group: u64, message: Bytes) {
        if let Some(notice) = frame::decode_notice(&message) {
            return self.signals.lock().push(group, Signal::Notice(notice));
        }
        let message = match Message::from_bytes(message) {
            Ok(message) => message,
            // Closing the connection would make all other groups lose messages.
            Err(error) => return tracing::debug!(group, %error, "cannot decode a message"),
        };
        if let Some(contact) = Contact::from_message(self.id, message.contents()) {
            self.signals.lock().push(group, Signal::Contact(contact));
        }
        match self.inboxes.read().get(&group) {
            Some(Route { inbox: Some(inbox), departure: None }) => inbox.deliver(message),
            Some(Route { inbox: Some(inbox), departure: Some(departure) }) => {
                if !self.reject_if_ended(group, departure, message.contents()) {
                    inbox.deliver(without_creation(message));
                }
            }
            _ => {
                let now = self.host.monotonic();
                self.signals.lock().record_absence(now, self.id, group, message.contents());
            }
        }
    }

    /// Returns whether a message comes from a cluster that has ended, and informs its sender. A
    /// restored replica must not receive it, because it would stop for that cluster.
    fn reject_if_ended(
        &self,
        group: u64,
        departure: &Departure,
        message: &littleraft_core::Message,
    ) -> bool {
        let has_ended = departure.ended().any(|cluster| cluster == message.cluster);
        if has_ended && let Body::Ping(ping) = &message.body {
            let notice = Notice::Departure(departure.for_cluster(message.cluster));
            self.notify(&ping.source, group, &notice);
        }
        has_ended
    }

    fn report(&self, failures: impl IntoIterator<Item = Failure>) {
        for Failure { address, has_crashed, reason } in failures {
            for inbox in self.inboxes.read().values().flat_map(|route| &route.inbox) {
                if has_crashed {
                    inbox.crashed(&address);
                }
                let (Reason::Unreachable(text) | Reason::Rejected(text)) = &reason;
                inbox.unreachable(&address, text);
                if let Reason::Rejected(text) = &reason {
                    inbox.rejected(&address, text);
                }
            }
        }
    }
}

/// Removes the initial members from the join request of a new group, so that an empty replica does
/// not adopt them.
fn without_creation(message: Message) -> Message {
    let mut message = message.into_contents();
    if let Body::Join(request) = &mut message.body
        && message.cluster == littleraft_core::Message::NO_CLUSTER
    {
        request.initial_members.clear();
    }
    message.into()
}

/// The transport of one group.
#[derive(Clone)]
pub(crate) struct Link(Arc<Registration>);

struct Registration {
    endpoint: Arc<Endpoint>,
    group: u64,
}

impl Link {
    /// Keeps the replica out of any creation of its group, and away from the clusters that have
    /// ended.
    pub(crate) fn set_departure(&self, departure: Departure) {
        self.update(|route| route.departure = Some(departure));
    }

    fn update(&self, change: impl FnOnce(&mut Route)) {
        let mut inboxes = self.0.endpoint.inboxes.write();
        change(inboxes.get_mut(&self.0.group).expect("link should have a route"));
    }
}

impl Cluster for Link {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.update(|route| route.inbox = Some(inbox));
        Ok(())
    }

    fn send(&self, address: &str, message: Message) {
        self.0.endpoint.outbox.push(address, self.0.group, message.contents());
    }

    fn max_message_bytes(&self) -> usize {
        littleraft_core::Message::DEFAULT_BYTES_MAX
    }

    fn is_tcp(&self) -> bool {
        self.0.endpoint.is_tcp()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.endpoint.inboxes.write().remove(&self.group);
    }
}
