//! The Raft algorithm of [Little Raft](https://docs.rs/littleraft), without I/O, threads or clocks.
//!
//! A [`Raft`] is one replica, implemented as a deterministic state machine. Its inputs
//! ([`Raft::step`]) are messages, proposals, completed writes and the current time. Its outputs
//! ([`Raft::outputs`]) are messages to send, entries to write and entries to apply.
//!
//! # Reading guide
//!
//! If you are learning Raft, start with the tour in `docs/tutorials/tour/`, which also maps Figure
//! 2 of the [paper](https://raft.github.io/raft.pdf) to functions. Otherwise, read in this order:
//!
//! 1. `raft.rs`: the state, and the dispatch of inputs.
//! 2. `election.rs`: leader election and pre-vote.
//! 3. `leader.rs`, `replication.rs`, `progress.rs` and `follower.rs`: log replication.
//! 4. `log.rs`, `disk.rs` and `outbox.rs`: the log and persistence.
//! 5. `proposals.rs` and `reads.rs`: client requests.
//! 6. `snapshot.rs`, `membership.rs`, `voter_change.rs`, `transfer.rs` and `witness.rs`: the
//!    extensions.
//! 7. `replacement.rs`, `removal.rs`, `lost_entries.rs` and `divergence.rs`: lost disks and former
//!    members.
//!
//! Comments cite the paper as "Raft", and Diego Ongaro's
//! [dissertation](https://github.com/ongardie/dissertation) as "thesis". A *full replica* is a
//! voter that is not a witness.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod apply;
mod backoff;
mod chunks;
pub mod codec;
mod config;
mod disk;
mod divergence;
mod election;
mod estimator;
mod follower;
mod input;
mod inspect;
pub mod join;
mod leader;
mod log;
mod lost_entries;
mod membership;
pub mod message;
mod outbox;
mod output;
mod progress;
mod proposals;
mod queries;
mod quorum;
mod raft;
mod random;
mod reads;
mod removal;
mod replacement;
mod replication;
mod snapshot;
mod snapshot_meta;
mod timer;
mod timers;
mod transfer;
mod types;
mod voter_change;
mod witness;

pub use backoff::Backoff;
pub use chunks::Chunks;
pub use codec::{Codec, DecodeError};
pub use config::{Config, ConfigError, Leases, Timing};
pub use input::*;
pub use inspect::Follower;
pub use log::term_at;
pub use message::Message;
pub use output::*;
pub use proposals::prefix_of;
pub use queries::LeaderQuery;
pub use raft::Raft;
pub use snapshot_meta::SnapshotMeta;
pub use types::*;
