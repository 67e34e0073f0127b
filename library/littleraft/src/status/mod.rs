//! Replica status and events, for monitoring.

mod connections;
mod latency;
pub(crate) mod shared;
mod types;

pub use littleraft_core::{
    Campaign, IgnoreReason, RaftEvent, State, StepDown, TransferReason, VoteRejection,
};
pub use littleraft_engine::DigestMismatch;
pub use littleraft_engine::event::{Event, Repair};

pub use self::types::{ApplyError, Follower, Status};
