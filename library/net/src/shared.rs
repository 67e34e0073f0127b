//! The state that all threads of an endpoint share.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use little_raft_core::message::Class;
use little_raft_core::{Message, ReplicaId};

use crate::inbound::Inbound;
use crate::link::Link;
use crate::wake::Waker;
use crate::{Addresses, Hello, Options, Refusal, Tls};

/// The receiver of an endpoint's messages and reports. The endpoint calls it on its own threads, and holds none of its
/// locks then.
///
/// Several threads may call it at once. A call may use [`Tcp`](crate::Tcp), even [`Tcp::stop`](crate::Tcp::stop). While
/// [`deliver`](Self::deliver) runs, nothing more is read from that connection. The handler must not panic: a panic ends
/// the connection.
pub trait Handler: Send + Sync + 'static {
    /// Receives a message from a peer. Its cluster, sender and receiver agree with the handshake. Everything else is
    /// unchecked.
    fn deliver(&self, message: Message);

    /// Reports that recent messages to this peer may be lost. The report is repeated as long as the peer can't be
    /// reached.
    fn unreachable(&self, peer: ReplicaId);

    /// Counts the bytes of a message that is about to leave for this peer.
    fn sent(&self, to: ReplicaId, bytes: usize) {
        let _ = (to, bytes);
    }

    /// Counts the bytes of a message that has come from this peer.
    fn received(&self, from: ReplicaId, bytes: usize) {
        let _ = (from, bytes);
    }

    /// Reports that a peer was reached at this address. It may be another one than the group has recorded.
    fn found(&self, peer: ReplicaId, address: &str) {
        let _ = (peer, address);
    }

    /// Reports that a member of another cluster, which listens at `address`, has dialed this
    /// replica's id. The connection is refused.
    fn foreign_peer(&self, address: &str) {
        let _ = address;
    }

    /// Answers a request of a program outside of the group. This call may take as long as the request. `None` ends the connection.
    fn call(&self, request: Bytes) -> Option<Bytes> {
        let _ = request;
        None
    }

    /// Reports a refused connection or message, for the log.
    fn refused(&self, refusal: Refusal) {
        let _ = refusal;
    }
}

/// The number of failures since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The messages that were dropped: the peer was unknown or unreachable, the queue was full, or the message was too
    /// large.
    pub dropped: u64,
    /// The refused connections, on either side, and the messages that were too large to send.
    pub refused: u64,
    /// The accepted connections that were closed because the peer broke the protocol after the handshake.
    pub faults: u64,
}

pub(crate) struct Shared {
    pub me: Hello,
    pub options: Options,
    /// The certificates, if the connections are under TLS.
    pub tls: Option<Tls>,
    pub handler: Arc<dyn Handler>,
    pub peers: RwLock<BTreeMap<ReplicaId, Peer>>,
    pub addresses: Mutex<Addresses>,
    /// The peers that are guests, in the order in which they came.
    pub guests: Mutex<VecDeque<ReplicaId>>,
    /// The address that peers reach this replica at. Empty unless this replica knows that it is a member.
    pub own_address: Mutex<String>,
    pub inbound: Inbound,
    pub acceptor: Waker,
    pub stopping: AtomicBool,
    pub accepting: Mutex<Option<JoinHandle<()>>>,
    pub threads: Mutex<Vec<JoinHandle<()>>>,
    pub dropped: AtomicU64,
    pub refused: AtomicU64,
    pub faults: AtomicU64,
    pub reported: Mutex<Vec<(Instant, Refusal)>>,
}

/// The links to one peer.
#[derive(Clone)]
pub(crate) struct Peer {
    pub urgent: Arc<Link>,
    pub bulk: Arc<Link>,
    pub snapshots: Arc<Link>,
}

impl Peer {
    pub(crate) fn links(&self) -> [&Arc<Link>; 3] {
        [&self.urgent, &self.bulk, &self.snapshots]
    }

    pub(crate) fn link(&self, class: Class) -> &Link {
        match class {
            Class::Urgent => &self.urgent,
            Class::Bulk => &self.bulk,
            Class::Snapshot => &self.snapshots,
        }
    }

    pub(crate) fn each(&self, action: impl Fn(&Link)) {
        self.links().into_iter().for_each(|link| action(link));
    }
}

impl Shared {
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    pub(crate) fn peers(&self) -> RwLockReadGuard<'_, BTreeMap<ReplicaId, Peer>> {
        self.peers.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn peer(&self, id: ReplicaId) -> Option<Peer> {
        self.peers().get(&id).cloned()
    }

    pub(crate) fn count_dropped(&self, count: u64) {
        if count > 0 {
            self.dropped.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// Counts a refusal. Reports it unless the same one was reported recently, because an unknown peer may dial many times a
    /// second.
    pub(crate) fn refuse(&self, refusal: Refusal) {
        self.refused.fetch_add(1, Ordering::Relaxed);
        if self.should_report(&refusal) {
            self.handler.refused(refusal);
        }
    }

    fn should_report(&self, refusal: &Refusal) -> bool {
        const QUIET: Duration = Duration::from_secs(10);
        const REMEMBERED: usize = 32;
        let mut reported = lock(&self.reported);
        reported.retain(|(when, _)| when.elapsed() < QUIET);
        let known = |(_, old): &(Instant, Refusal)| {
            // A dialer has a new port each time, so its address is not compared.
            (old.side, old.peer, &old.reason) == (refusal.side, refusal.peer, &refusal.reason)
        };
        if reported.iter().any(known) || reported.len() == REMEMBERED {
            return false;
        }
        reported.push((Instant::now(), refusal.clone()));
        true
    }
}

/// Takes a lock, even if another thread has panicked with it. All data under these locks is valid after each statement.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
