//! The transport trait, and the built-in transports.
//!
//! A transport only moves bytes to an address. The engine chooses that address for each message
//! (`engine/src/addresses`).

mod inbox;
mod memory;
mod requester;
#[cfg(feature = "net")]
mod tcp;

use std::fmt;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::Message;

pub(crate) use self::inbox::Deliver;
pub use self::inbox::Inbox;
pub use self::memory::MemoryCluster;
pub(crate) use self::requester::Requester;
#[cfg(feature = "net")]
pub use self::tcp::TcpCluster;

/// The transport between replicas. TCP is built in, and other transports can implement this trait.
///
/// A transport delivers messages and requests to *addresses*, which are strings of up to 1,024
/// bytes in a format of its choice. It needs no list of members: the library tracks their
/// addresses, even if they move. No method may block, so an async transport spawns a task or writes
/// to a channel, and a synchronous one uses a thread.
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

    /// Sends a message to `address`. Several threads may call this method concurrently.
    ///
    /// This method may drop the message. Call [`Inbox::unreachable`] after dropping a message to
    /// speed up retransmission. [`Message::class`] indicates which messages may overtake others.
    /// Each member receives a message about once per second, so a connection that has been unused
    /// for longer can be closed.
    fn send(&self, address: &str, message: Box<Message>);

    /// Returns the size limit of an encoded message or request. Larger proposals are rejected.
    fn max_message_bytes(&self) -> usize;

    /// Sends a request to `address`, and later passes the response from that replica's
    /// [`Inbox::respond`] to `reply`, on any thread.
    ///
    /// This method is optional, but [`Builder::join`](crate::Builder::join) and the repair of
    /// corrupt data require it. It must work even if [`start`](Self::start) is never called, and
    /// from several threads concurrently. It must deliver the request at most once, and fail after
    /// `timeout` without progress. The library handles retries.
    ///
    /// Two kinds of error mean that the request was **definitely not delivered**:
    ///
    /// - [`ConnectionRefused`](io::ErrorKind::ConnectionRefused): the replica is unreachable. Use
    ///   it for any failure before the request is sent, and never afterward.
    /// - [`Unsupported`](io::ErrorKind::Unsupported): the transport does not support requests. The
    ///   default implementation replies with this error.
    ///
    /// After any other kind of error, or if `reply` is dropped, the library assumes that the
    /// request may have been executed.
    fn request(&self, address: &str, request: Bytes, timeout: Duration, reply: Reply) {
        let _ = (address, request, timeout);
        let text = "the transport does not implement `Cluster::request`";
        reply(Err(io::Error::new(io::ErrorKind::Unsupported, text)));
    }
}

/// Receives the outcome of a [`Cluster::request`]. Calling it never blocks.
pub type Reply = Box<dyn FnOnce(io::Result<Bytes>) + Send>;

impl fmt::Debug for dyn Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cluster")
    }
}
