//! The network of a replica: messages between replicas over TCP, with blocking reads and no async runtime.
//!
//! Input: [`Tcp::send`] takes the core's messages. Output: [`Handler::deliver`] receives the peers' messages, and
//! [`Handler::unreachable`] says whose messages may be lost. Delivery is not guaranteed: messages can be lost, and can
//! overtake each other when a connection is replaced. Raft needs no more.
//!
//! An endpoint dials every peer. It only writes to the connections that it has dialed, and only reads from those that
//! it has accepted. So each connection has one reader and one order. A peer has one connection for each class of
//! messages: entries and pieces of snapshots never delay heartbeats and votes, even on a slow network.
//!
//! - **Sending** never blocks. If nothing is queued for the peer, the calling thread tries a write that does not wait.
//!   The bytes that don't fit go to the peer's writer thread, and later messages queue behind them. The queue has a
//!   size limit. At the limit, *all* queued appends for that peer are dropped and the peer is reported as unreachable,
//!   because one append lost from the middle of a pipeline costs more than all of them.
//! - **Receiving** uses one thread for each connection. [`Handler::deliver`] runs on it.
//! - **The handshake** names both sides. Unknown peers are refused, and both sides report the reason.
//! - **TLS** is the feature `tls`. Then both sides of each connection show a certificate first.
//! - **No bytes from outside** can cause a panic or an allocation beyond a limit (rule 11).
//!
//! Reading order: `endpoint.rs` is the API. A message leaves through `link.rs` and `writer.rs`, and arrives through
//! `acceptor.rs` and `reader.rs`. `arrivals.rs`, `handshakes.rs` and `inbound.rs` keep the accepted connections.
//! `dial.rs`, `race.rs`, `attempt.rs` and `hello.rs` make connections, and `addresses.rs` says
//! where to. `peers.rs` decides who is a peer.
//! `callers.rs`, `call.rs` and `ask.rs` send requests. `tls.rs` encrypts. `FORMAT.md` describes the bytes.

#![forbid(unsafe_code)]

mod acceptor;
mod addresses;
mod arrivals;
mod ask;
mod attempt;
mod call;
mod callers;
mod dial;
mod endpoint;
mod error;
mod frame;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod handshakes;
mod hello;
mod inbound;
mod link;
mod options;
mod peers;
mod race;
mod reader;
mod shared;
#[cfg(feature = "tls")]
mod tls;
#[cfg(not(feature = "tls"))]
#[path = "no_tls.rs"]
mod tls;
#[cfg(feature = "tls")]
pub mod trust;
mod wake;
mod writer;

pub use addresses::{Addresses, Answered, Report};
pub use ask::ask;
pub use call::Caller;
pub use callers::Callers;
pub use endpoint::{Listener, Tcp};
pub use error::{BindError, Reason, Refusal, Side};
pub use hello::{Hello, WIRE_VERSION};
pub use options::Options;
pub use shared::{Counts, Handler};
#[cfg(feature = "tls")]
pub use tls::Certificates;
pub use tls::Tls;
