//! The state shared by all threads of an endpoint.

use std::collections::{BTreeMap, VecDeque};
use std::io;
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
use crate::{Addresses, Hello, Options, Rejection, Tls};

/// Receives an endpoint's messages and events. The endpoint invokes the handler on its own threads,
/// without holding any of its locks.
///
/// Methods may be called concurrently, and may use [`Tcp`](crate::Tcp), including
/// [`Tcp::stop`](crate::Tcp::stop). No further data is read from a connection while
/// [`deliver`](Self::deliver) is running for it. The handler must not panic, because a panic closes
/// the connection.
pub trait Handler: Send + Sync + 'static {
    /// Receives a message from a peer. Only its cluster, sender and recipient have been validated,
    /// by comparison with the handshake.
    fn deliver(&self, message: Message);

    /// Reports that recent messages to `peer` may have been lost. Called repeatedly while the peer
    /// is unreachable.
    fn unreachable(&self, peer: ReplicaId);

    /// Reports that `peer` has closed all its connections and that its host refuses new ones, so
    /// its process has probably ended. Called repeatedly while that is the case.
    fn crashed(&self, peer: ReplicaId) {
        let _ = peer;
    }

    /// Reports why a connection to `peer` was lost or could not be established.
    fn disconnected(&self, peer: ReplicaId, error: &io::Error) {
        let _ = (peer, error);
    }

    /// Reports the size of a message that is about to be sent to a peer.
    fn sent(&self, to: ReplicaId, bytes: usize) {
        let _ = (to, bytes);
    }

    /// Reports the size of a message received from a peer.
    fn received(&self, from: ReplicaId, bytes: usize) {
        let _ = (from, bytes);
    }

    /// Reports that `peer` was reached at `address`, which may differ from its address in the
    /// membership.
    fn found(&self, peer: ReplicaId, address: &str) {
        let _ = (peer, address);
    }

    /// Reports that a member of another cluster, which listens at `address`, dialed this replica's
    /// ID. The connection is rejected.
    fn foreign_peer(&self, address: &str) {
        let _ = address;
    }

    /// Handles a request from outside the cluster. This method may block until the request
    /// completes. Returning `None` closes the connection.
    fn call(&self, request: Bytes) -> Option<Bytes> {
        let _ = request;
        None
    }

    /// Reports a rejected connection or message, so that it can be logged.
    fn rejected(&self, rejection: Rejection) {
        let _ = rejection;
    }
}

/// Failure counters since the endpoint was started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of messages dropped because the peer was unknown or unreachable, the queue was
    /// full, or the message was too large.
    pub dropped: u64,
    /// The number of connections rejected by either side, plus messages that were too large to
    /// send.
    pub rejected: u64,
    /// The number of accepted connections that were closed because the peer violated the protocol
    /// after the handshake.
    pub faults: u64,
}

pub(crate) struct Shared {
    pub me: Hello,
    pub options: Options,
    pub tls: Option<Tls>,
    pub handler: Arc<dyn Handler>,
    pub peers: RwLock<BTreeMap<ReplicaId, Peer>>,
    pub addresses: Mutex<Addresses>,
    /// The peers that are guests, oldest first.
    pub guests: Mutex<VecDeque<ReplicaId>>,
    /// This replica's advertised address. Empty unless this replica considers itself a member.
    pub own_address: Mutex<String>,
    pub inbound: Inbound,
    pub acceptor: Waker,
    pub stopping: AtomicBool,
    pub accepting: Mutex<Option<JoinHandle<()>>>,
    pub threads: Mutex<Vec<JoinHandle<()>>>,
    pub dropped: AtomicU64,
    pub rejected: AtomicU64,
    pub faults: AtomicU64,
    pub reported: Mutex<Vec<(Instant, Rejection)>>,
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

    /// Counts a rejection and reports it, unless an identical one was reported recently. An unknown
    /// peer may dial many times per second.
    pub(crate) fn reject(&self, rejection: Rejection) {
        self.rejected.fetch_add(1, Ordering::Relaxed);
        if self.should_report(&rejection) {
            self.handler.rejected(rejection);
        }
    }

    fn should_report(&self, rejection: &Rejection) -> bool {
        const QUIET: Duration = Duration::from_secs(10);
        const REMEMBERED: usize = 32;
        let mut reported = lock(&self.reported);
        reported.retain(|(when, _)| when.elapsed() < QUIET);
        let known = |(_, old): &(Instant, Rejection)| {
            // Ignore the address, because a dialer uses a new source port each time.
            (old.side, old.peer, &old.reason) == (rejection.side, rejection.peer, &rejection.reason)
        };
        if reported.iter().any(known) || reported.len() == REMEMBERED {
            return false;
        }
        reported.push((Instant::now(), rejection.clone()));
        true
    }
}

/// Locks `mutex`, ignoring poisoning. This is safe because the protected data is valid after every
/// statement.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
