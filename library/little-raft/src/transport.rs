//! The transport trait, and the inbox through which a transport delivers messages to its replica.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{Member, Message, ReplicaId};
use little_raft_engine::error::Rejected;
use little_raft_engine::event::Event;

/// The transport between replicas. TCP is built in, and other transports can implement this trait.
///
/// Messages may be lost, duplicated, delayed and reordered, but must not be altered, so protect
/// them with a checksum. Use [`testing::cluster`](crate::testing::cluster) to check an
/// implementation.
///
/// When it is dropped, the transport must stop delivering messages and shut down its threads.
pub trait Cluster: Send + Sync + 'static {
    /// Starts passing incoming messages to [`Inbox::deliver`] and incoming requests to
    /// [`Inbox::respond`]. It is called once, before the replica opens its storage.
    ///
    /// # Errors
    /// An error prevents the replica from starting.
    fn start(&mut self, inbox: Inbox) -> io::Result<()>;

    /// Sends a message to a replica. Several threads may call this method concurrently.
    ///
    /// This method must not block, but it may drop the message. Call [`Inbox::unreachable`] after
    /// dropping a message to speed up retransmission. [`Message::class`] indicates which messages
    /// may overtake others.
    fn send(&self, to: ReplicaId, message: Box<Message>);

    /// Called with the complete list of members whenever the membership changes.
    ///
    /// Keep the address of a removed member until the address is assigned to another member,
    /// because the removed member may still have to be notified of its removal.
    fn members_changed(&self, members: &[Member]) {
        let _ = members;
    }

    /// Returns the size limit of an encoded message or request. Larger proposals are rejected.
    fn max_message_bytes(&self) -> usize;

    /// Sends a request to the replica at `address`, and blocks until it receives the response from
    /// that replica's [`Inbox::respond`].
    ///
    /// This method is optional, but [`Builder::join`](crate::Builder::join),
    /// [`Client`](crate::Client) and the repair of corrupt data require it. It must work even if
    /// [`start`](Self::start) is never called, and from several threads concurrently. It must
    /// deliver the request at most once, and fail after `timeout` without progress. The library
    /// handles retries.
    ///
    /// # Errors
    /// Two kinds of error mean that the request was **definitely not delivered**:
    ///
    /// - [`ConnectionRefused`](io::ErrorKind::ConnectionRefused): the replica is unreachable. Use
    ///   it for any failure before the request is sent, and never afterward.
    /// - [`Unsupported`](io::ErrorKind::Unsupported): the transport does not support requests. The
    ///   default implementation returns this error.
    ///
    /// After any other kind of error, the library assumes that the request may have been executed.
    fn request(&self, address: &str, request: Bytes, timeout: Duration) -> io::Result<Bytes> {
        let _ = (address, request, timeout);
        let text = "the transport does not implement `Cluster::request`";
        Err(io::Error::new(io::ErrorKind::Unsupported, text))
    }
}

impl fmt::Debug for dyn Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cluster")
    }
}

/// Returns the transport once no other thread uses it, so that it can be started or dropped. An
/// abandoned request holds a reference until it times out.
pub(crate) fn exclusive(cluster: &mut Arc<dyn Cluster>) -> &mut dyn Cluster {
    while Arc::strong_count(cluster) > 1 {
        std::thread::sleep(Duration::from_millis(5));
    }
    Arc::get_mut(cluster).expect("transport should have no weak references")
}

/// The handle through which a [`Cluster`] passes incoming traffic to its replica, from any thread.
/// It is cheap to clone.
#[derive(Clone)]
pub struct Inbox {
    target: Arc<dyn Deliver>,
}

impl Inbox {
    /// Passes a message to the replica, without blocking. The message is dropped if the replica's
    /// queue is full or the replica is not running.
    pub fn deliver(&self, message: impl Into<Box<Message>>) {
        self.target.message(message.into());
    }

    /// Executes a request from [`Cluster::request`], and returns the response, which may be empty.
    /// Failures are encoded in the response.
    ///
    /// This method blocks until the request has completed, which may take seconds and depends on
    /// incoming messages. Never call it on a thread that also [delivers](Self::deliver) messages,
    /// and limit the number of concurrent calls. A request can change the state and the membership,
    /// so accept requests only from trusted senders.
    #[must_use = "the sender is waiting for the response"]
    pub fn respond(&self, request: Bytes) -> Bytes {
        self.target.call(request).unwrap_or_default()
    }

    /// Reports that recent messages to `peer` may have been lost.
    pub fn unreachable(&self, peer: ReplicaId) {
        self.target.unreachable(peer);
    }

    /// Reports that the process of `peer` has probably ended. If it was the leader, this replica
    /// starts an election within milliseconds instead of waiting for the election timeout.
    ///
    /// Call this method when the peer's connection has closed *and* a new one is refused. A
    /// timeout, a failed lookup or a full queue does not indicate a crash. False reports never
    /// affect safety, but cause a needless election if a majority makes them.
    pub fn crashed(&self, peer: ReplicaId) {
        self.target.crashed(peer);
    }

    /// Reports that the peer `by` has rejected a connection from this replica. While this replica
    /// has no leader, its status and errors include the reason.
    pub fn rejected(&self, by: ReplicaId, reason: impl Into<Arc<str>>) {
        let reason = reason.into();
        self.target.rejected(Rejected { by, reason });
    }

    /// Reports that a replica was reached at this address. If the replica has moved, the membership
    /// is updated.
    #[cfg(feature = "net")]
    pub(crate) fn found(&self, id: ReplicaId, address: &str) {
        self.target.found(id, address);
    }

    /// Reports that a member of another cluster, at `address`, expects this replica to be its peer.
    #[cfg(feature = "net")]
    pub(crate) fn foreign_peer(&self, address: &str) {
        self.target.foreign_peer(address);
    }

    /// Passes an event to the observer.
    pub(crate) fn emit(&self, event: &Event) {
        self.target.emit(event);
    }

    pub(crate) fn new(target: Arc<dyn Deliver>) -> Self {
        Self { target }
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Inbox")
    }
}

/// The transport-facing interface of a replica.
#[cfg_attr(
    not(feature = "net"),
    expect(
        dead_code,
        reason = "only the TCP transport uses some of these methods"
    )
)]
pub(crate) trait Deliver: Send + Sync {
    fn message(&self, message: Box<Message>);
    fn unreachable(&self, peer: ReplicaId);
    fn crashed(&self, peer: ReplicaId) {
        let _ = peer;
    }
    fn rejected(&self, rejected: Rejected);
    fn found(&self, id: ReplicaId, address: &str) {
        let _ = (id, address);
    }
    fn foreign_peer(&self, address: &str) {
        let _ = address;
    }
    /// Executes a request. Returns `None` if the replica is not running, in which case the request
    /// has not been executed.
    fn call(&self, request: Bytes) -> Option<Bytes> {
        let _ = request;
        None
    }
    fn emit(&self, event: &Event);
}
