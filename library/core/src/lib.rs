//! The Raft algorithm of [Little Raft](https://docs.rs/littleraft), without I/O, threads or clocks.
//!
//! A [`Raft`] is one replica. Its inputs ([`Raft::step`]) are messages, proposals, finished writes, and the time. Its
//! outputs ([`Raft::outputs`]) are messages to send, entries to write, and entries to apply. The same inputs give the
//! same outputs on every machine.
//!
//! Reading order, with the [paper](https://raft.github.io/raft.pdf) open: `raft.rs` has the state, and calls the parts
//! of the algorithm. `election.rs` elects a leader. `leader.rs`, `replication.rs`, `progress.rs` and `follower.rs`
//! replicate the log. `log.rs` and `disk.rs` keep it, and `proposals.rs` brings commands into it.
//! Then, in any order: `membership.rs`, `standing/` (who takes part, and who doesn't),
//! `snapshot.rs`, `reads.rs`, `transfer.rs`. `docs/tutorials/tour/index.md` names the function for each line of the paper's figure 2.
//! `ARCHITECTURE.md` lists the safety rules that comments cite by their numbers.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod apply;
mod base;
mod chunks;
mod codec;
mod config;
mod disk;
mod election;
mod follower;
mod input;
mod inspect;
mod leader;
mod log;
mod membership;
pub mod message;
mod outbox;
mod output;
mod progress;
mod proposals;
mod questions;
mod quorum;
mod raft;
mod random;
mod reads;
mod replication;
mod snapshot;
mod standing;
mod timers;
mod transfer;
mod types;
mod witness;

pub use base::Base;
pub use chunks::Chunks;
pub use codec::{Codec, DecodeError, Format};
pub use config::{Config, ConfigError, Leases, Timing};
pub use input::*;
pub use inspect::Follower;
pub use log::term_at;
pub use message::Message;
pub use output::*;
pub use proposals::prefix_of;
pub use questions::Question;
pub use raft::Raft;
pub use standing::RENEWAL_SILENCE;
pub use types::*;
