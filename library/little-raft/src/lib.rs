//! Replicate a state machine with Raft: small enough to read, right under every fault, close to the machine's limit.
//!
//! Bring a [`StateMachine`], start a [`Replica`] of it in each of three processes, and propose commands to any of
//! them:
//!
//! ```no_run
//! use std::io::{self, Read};
//!
//! use little_raft::{Entry, Replica, StateMachine};
//!
//! #[derive(Default)]
//! struct Counter(u64);
//!
//! impl StateMachine for Counter {
//!     type Response = u64;
//!     type Snapshot = Vec<u8>;
//!
//!     fn apply(&mut self, entry: Entry<'_>) -> u64 {
//!         self.0 += entry.command.len() as u64;
//!         self.0
//!     }
//!     fn snapshot(&self) -> io::Result<Vec<u8>> {
//!         Ok(self.0.to_le_bytes().to_vec())
//!     }
//!     fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
//!         let mut bytes = [0; 8];
//!         snapshot.read_exact(&mut bytes)?;
//!         self.0 = u64::from_le_bytes(bytes);
//!         Ok(())
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let replica = Replica::builder(1)
//!     .members([(1, "10.0.0.1:7001"), (2, "10.0.0.2:7001"), (3, "10.0.0.3:7001")])
//!     .start(Counter::default())?;
//! let total = replica.propose("+1").wait()?; // or .await
//! let value = replica.read(|counter| counter.0).wait()?; // linearizable, on any replica
//! # let _ = (total, value);
//! # Ok(())
//! # }
//! ```
//!
//! An acknowledged command is flushed to disk on a majority of the replicas. A [`Cluster`] carries messages (TCP is
//! built in) and a [`Storage`] remembers (a write-ahead log is built in); both are small traits.
//!
//! A replica logs what it does through `tracing`. Install a subscriber first: then you also see why replicas don't find each
//! other. [`Builder::observer`] gives a program most of the same events.
//!
//! The library needs no async runtime: every operation gives a [`Pending`], which is a future for any executor, and which a
//! thread can [`wait`](Pending::wait) for.
//!
//! To read the source, follow a command: [`Replica::propose`] (`replica.rs`) puts it into the inbox of the thread that runs
//! the replica (`runtime/raft_thread.rs`); that thread steps the algorithm and those who wait for it (`engine/engine.rs`); the
//! log's thread makes it durable (`engine/log_writer.rs`); and the applier answers it (`engine/applier.rs`).

mod builder;
pub mod builtin;
#[cfg(feature = "net")]
mod client;
mod clock;
pub mod cluster;
#[doc(hidden)]
pub mod engine;
pub mod error;
pub mod event;
pub mod export;
pub mod heal;
mod identity;
pub mod members;
mod pending;
mod proposal;
mod read;
pub mod record;
#[cfg(feature = "wal")]
pub mod recovery;
mod replica;
mod runtime;
mod session;
pub mod skip;
pub mod state_machine;
pub mod status;
mod stopwatch;
pub mod storage;
pub mod testing;
#[cfg(feature = "serde")]
pub mod typed;
mod witness;

pub use bytes::Bytes;
pub use little_raft_core::{Codec, Position, ReplicaId, Timing};

pub use builder::Builder;
#[cfg(feature = "net")]
pub use client::Client;
#[doc(inline)]
pub use cluster::Cluster;
#[doc(inline)]
pub use members::MemberChange;
pub use pending::Pending;
pub use proposal::{Command, Committed, ProposeOptions};
pub use read::Stale;
pub use replica::Replica;
pub use session::{Once, Session};
#[doc(inline)]
pub use state_machine::{Entry, Snapshot, StateMachine};
#[doc(inline)]
pub use status::Status;
pub use stopwatch::{Stopwatch, Times};
#[doc(inline)]
pub use storage::Storage;
pub use witness::Witness;
