//! The handle through which a transport reaches its replica.

use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use littleraft_core::Message;

/// The handle through which a [`Cluster`](crate::transport::Cluster) passes incoming traffic to its
/// replica, from any thread or task. No method blocks, and clones are cheap. It may outlive the
/// replica.
#[derive(Clone)]
pub struct Inbox {
    address: Arc<str>,
    target: Arc<dyn Deliver>,
}

impl Inbox {
    pub(crate) fn new(address: &str, target: Arc<dyn Deliver>) -> Self {
        let address = address.into();
        Self { address, target }
    }

    /// Returns the replica's own address, as it was configured at startup.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Passes a message to the replica. The message is dropped if the replica's queue is full or
    /// the replica is not running.
    pub fn deliver(&self, message: impl Into<Box<Message>>) {
        self.target.deliver(message.into());
    }

    /// Reports that recent messages to `address` may have been lost. The reason appears in the log
    /// and in [`Status::disconnected`](crate::status::Status::disconnected).
    pub fn unreachable(&self, address: &str, reason: impl fmt::Display) {
        self.target.unreachable(address, reason.to_string().into());
    }

    /// Reports that the process at `address` has probably ended. If it was the leader, this replica
    /// starts an election within milliseconds instead of waiting for the election timeout.
    ///
    /// Call this method when the peer's connection has closed *and* a new one is refused. A
    /// timeout, a failed lookup or a full queue does not indicate a crash. False reports never
    /// affect safety, but cause a needless election if a majority makes them.
    pub fn crashed(&self, address: &str) {
        self.target.crashed(address);
    }

    /// Reports that the peer at `address` has rejected a connection, for example because of its
    /// version. While this replica has no leader, its status and errors include the reason.
    pub fn rejected(&self, address: &str, reason: impl fmt::Display) {
        self.target.rejected(address, reason.to_string().into());
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Inbox").field(&self.address).finish()
    }
}

/// The methods of an [`Inbox`], without the type of the replica's state machine.
pub(crate) trait Deliver: Send + Sync {
    fn deliver(&self, message: Box<Message>);
    fn unreachable(&self, address: &str, reason: Arc<str>);
    fn crashed(&self, address: &str);
    fn rejected(&self, address: &str, reason: Arc<str>);
}

/// Returns an inbox without a replica, which sends its messages to a channel and ignores reports.
pub fn channel_inbox(address: &str, messages: Sender<Message>) -> Inbox {
    Inbox::new(address, Arc::new(messages))
}

impl Deliver for Sender<Message> {
    fn deliver(&self, message: Box<Message>) {
        // An inbox may outlive its receiver.
        let _ = self.send(*message);
    }

    fn unreachable(&self, _: &str, _: Arc<str>) {}
    fn crashed(&self, _: &str) {}
    fn rejected(&self, _: &str, _: Arc<str>) {}
}
