//! The TCP transport between replicas. It uses blocking reads and needs no async runtime.
//!
//! [`Tcp::send`] sends the core's messages to an address, [`Handler::deliver`] receives messages,
//! and [`Handler::unreachable`] reports addresses to which messages may have been lost. Delivery is
//! best effort, which is all that Raft requires: messages can be lost, and can be reordered when a
//! connection is replaced. The transport knows nothing about clusters or their members.
//!
//! An endpoint dials every address that it sends to, and disconnects once that address is no longer
//! used. It sends messages only on connections that it dialed and receives them only on connections
//! that it accepted, so each connection has a single reader and a single order. Each message class
//! has its own connection, so that entries and snapshot chunks never delay heartbeats and votes,
//! even on a slow network.
//!
//! - **Sending** never blocks. If nothing is queued for the peer, the calling thread attempts a
//!   non-blocking write. Any remaining bytes are passed to the peer's writer thread, and later
//!   messages are queued after them. When the queue reaches its size limit, *all* queued appends
//!   for that peer are dropped and the peer is reported as unreachable, because losing one append
//!   from the middle of a pipeline is more expensive than losing all of them.
//! - **Receiving** uses one thread per connection, on which [`Handler::deliver`] runs. While 64
//!   handshakes are in progress, new connections are closed.
//! - **Keepalives** check each connection end to end (`keepalive.rs`).
//! - **Names** are resolved again while a connection is open (`names.rs`).
//! - **The handshake** checks the wire version. Both sides report a rejection and its reason.
//! - **TLS** requires the `tls` feature. Both sides of a connection prove a secret or present a
//!   certificate before the handshake. Without it, an endpoint stays on loopback (`security.rs`).
//! - **External input** never causes a panic or an unbounded allocation.
//!
//! To read the source, start with the API in `endpoint.rs`. Messages are sent by `peers.rs`,
//! `link.rs` and `writer.rs`, which connects with `dial.rs`. They are received by `acceptor.rs` and
//! `reader.rs`, and `inbound.rs` limits the accepted connections. `hello.rs` and `frame.rs` encode
//! the wire format, which `FORMAT.md` specifies. `stream.rs` wraps a socket, `tls/` encrypts it,
//! and `platform.rs` contains the platform-specific code.

#![warn(missing_debug_implementations)]
// Labels the items that need a feature.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]

mod acceptor;
mod binding;
mod dial;
mod endpoint;
mod error;
mod frame;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod handshake;
mod hello;
mod inbound;
mod keepalive;
mod link;
mod names;
mod options;
mod peers;
mod platform;
mod reader;
mod security;
mod shared;
mod stream;
#[cfg(feature = "tls")]
mod tls;
#[cfg(not(feature = "tls"))]
#[path = "no_tls.rs"]
mod tls;
mod wake;
mod writer;

pub use binding::bind_member;
pub use endpoint::{Listener, Tcp};
pub use error::{BindError, Reason, Rejection, Side};
pub use hello::WIRE_VERSION;
pub use options::Options;
pub use security::Security;
pub use shared::Handler;
pub use tls::Tls;
