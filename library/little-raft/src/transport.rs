//! How replicas exchange messages: the trait, and what a replica hands to it.

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use little_raft_core::{Member, ReplicaId};

use little_raft_engine::error::Refused;
use little_raft_engine::event::Event;

use little_raft_core::Message;

/// How replicas exchange messages. TCP is built in; implement this for anything else.
///
/// The library asks for little: messages may be lost, repeated, delayed and reordered. They must not be altered
/// (checksum them), and none may be larger than [`max_message_bytes`](Self::max_message_bytes).
///
/// Dropping it ends it: nothing may be delivered afterwards, and threads of its own must be gone.
pub trait Cluster: Send + 'static {
    /// Called once, before anything is sent. What arrives goes to `inbox.deliver`, from any thread.
    ///
    /// # Errors
    /// An error keeps the replica from starting.
    fn start(&mut self, inbox: Inbox) -> io::Result<()>;

    /// Sends a message to a replica. It must not block, and may drop the message ([`Inbox::unreachable`] then speeds up
    /// recovery). [`Message::class`] says which messages may overtake others.
    fn send(&mut self, to: ReplicaId, message: Box<Message>);

    /// Reports that the group's members have changed; `members` is the whole list. A member that left may still have to be
    /// sent that it did: keep its address until another member needs it.
    fn members_changed(&mut self, members: &[Member]) {
        let _ = members;
    }

    /// No message larger than this (as encoded) is sent; proposals that don't fit are refused.
    fn max_message_bytes(&self) -> usize;
}

/// Takes in what arrives for a replica, from any thread and without blocking. Cheap to clone.
#[derive(Clone)]
pub struct Inbox {
    target: Arc<dyn Deliver>,
}

impl Inbox {
    /// A message arrived. It is judged by the replica: anything may be delivered, repeatedly and in any order.
    /// Dropped when the replica's queue is full or the replica has stopped.
    pub fn deliver(&self, message: impl Into<Box<Message>>) {
        self.target.message(message.into());
    }

    /// Reports that recent messages to `peer` may be lost.
    pub fn unreachable(&self, peer: ReplicaId) {
        self.target.unreachable(peer);
    }

    /// Reports that `by` refuses this replica, and why. Without a leader, the replica's status and errors say so.
    pub fn refused(&self, by: ReplicaId, reason: impl Into<Arc<str>>) {
        let reason = reason.into();
        self.target.refused(Refused { by, reason });
    }

    /// Tells the replica's [observer](crate::Builder::observer) that so many bytes leave for a replica. A cluster may leave that out.
    pub fn sent(&self, to: ReplicaId, bytes: usize) {
        self.tell(&Event::Sent(to, bytes));
    }

    /// Tells the observer that so many bytes have come from a replica. A cluster may leave that out.
    pub fn received(&self, from: ReplicaId, bytes: usize) {
        self.tell(&Event::Received(from, bytes));
    }

    /// Reports that a replica was reached at this address. The group records it if the replica has moved.
    #[cfg(feature = "net")]
    pub(crate) fn found(&self, id: ReplicaId, address: &str) {
        self.target.found(id, address);
    }

    /// Lets a new replica into the group. Blocks until it is a member. The error is for the new replica's operator.
    #[cfg(feature = "net")]
    pub(crate) fn join(&self, newcomer: &Member) -> Result<(), String> {
        self.target.join(newcomer)
    }

    /// Answers a program outside of the group. Blocks until then. `None` ends its connection.
    #[cfg(feature = "net")]
    pub(crate) fn call(&self, request: Bytes) -> Option<Bytes> {
        self.target.call(request)
    }

    /// Tells the observer of an event.
    pub(crate) fn tell(&self, event: &Event) {
        self.target.tell(event);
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

/// A replica, as its cluster sees it.
#[cfg_attr(
    not(feature = "net"),
    expect(dead_code, reason = "only the built-in cluster uses some")
)]
pub(crate) trait Deliver: Send + Sync {
    fn message(&self, message: Box<Message>);
    fn unreachable(&self, peer: ReplicaId);
    fn refused(&self, refused: Refused);
    fn found(&self, id: ReplicaId, address: &str) {
        let _ = (id, address);
    }
    fn join(&self, newcomer: &Member) -> Result<(), String> {
        Err(format!("nobody lets replica {} in here", newcomer.id))
    }
    fn call(&self, request: Bytes) -> Option<Bytes> {
        let _ = request;
        None
    }
    fn tell(&self, event: &Event);
}
