//! The trait that a transport implements.

use std::{fmt, io};

use super::inbox::Inbox;
use super::message::Message;

/// The transport between replicas. TCP is built in, and other transports can implement this trait.
///
/// A transport delivers messages to *addresses*, which are strings of up to 1,024 bytes in a format
/// of its choice. It needs no list of members: the library tracks their addresses, even if they
/// move. No method may block, so an async transport spawns a task or writes to a channel, and a
/// synchronous one uses a thread.
///
/// Messages may be lost, duplicated, delayed and reordered, but must not be altered, so protect
/// them with a checksum. Reordering costs throughput, as the [guide](crate::guide::transport)
/// explains. Use `littleraft_testing::cluster` to check an implementation.
///
/// A transport that has a port of its own must release it when it is dropped. One that shares the
/// application's port passes messages to [`Replica::inbox`](crate::Replica::inbox), and may do so
/// even after the replica has stopped.
pub trait Cluster: Send + Sync + 'static {
    /// Starts passing incoming messages to [`Inbox::deliver`]. It is called once, before the
    /// replica opens its storage. Keep the inbox in order to report unreachable and crashed peers.
    ///
    /// # Errors
    /// An error prevents the replica from starting.
    fn start(&mut self, inbox: Inbox) -> io::Result<()>;

    /// Sends a message to `address`. Several threads may call this method concurrently.
    ///
    /// This method may drop the message. Call [`Inbox::unreachable`] after dropping a message to
    /// speed up retransmission. [`Message::class`] indicates which messages may overtake others.
    /// Each member receives a message about once per second, so a connection that has been unused
    /// for longer can be closed.
    fn send(&self, address: &str, message: Message);

    /// Returns the size limit of an encoded message. Larger proposals are rejected.
    fn max_message_bytes(&self) -> usize;

    /// Returns whether this is one of our TCP transports, whose addresses must be `host:port`.
    #[doc(hidden)]
    fn is_tcp(&self) -> bool {
        false
    }
}

impl fmt::Debug for dyn Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cluster")
    }
}
