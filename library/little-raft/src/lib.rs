//! Replicate a state machine with Raft: small enough to read, right under every fault, close to the machine's limit.
//!
//! Bring a [`StateMachine`], start a [`Replica`] of it in each of three processes, and propose commands to any of
//! them:
//!
//! ```no_run
//! use std::io::{self, Read};
//!
//! use little_raft::{Context, RawStateMachine, Replica};
//!
//! #[derive(Default)]
//! struct Counter(u64);
//!
//! impl RawStateMachine for Counter {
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

pub mod cluster;
pub mod config;
pub mod error;

#[cfg(feature = "internals")]
pub mod internals;
pub mod raw;
pub mod request;
pub mod status;
pub mod storage;
pub mod testing;

mod builder;
mod builtin;
mod client;
mod clock;
#[cfg(feature = "internals")]
mod export;
mod heal;
mod lifecycle;
mod members;
mod options;
#[cfg(feature = "internals")]
mod partition;
mod random;
#[cfg(feature = "recorder")]
mod recorder;
mod replica;
mod runtime;
mod serving;
mod shared_status;
mod skip_notes;
mod transport;
mod witness;

pub use little_raft_engine::pending::Pending;
pub use little_raft_engine::{Context, StateMachine};

pub use builder::Builder;
pub use client::Client;
pub use replica::Replica;
pub use transport::Cluster;
