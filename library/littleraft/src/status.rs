//! Replica status and events, for monitoring.

pub use littleraft_core::{
    Campaign, IgnoreReason, RaftEvent, State, StepDown, TransferReason, VoteRejection,
};
pub use littleraft_engine::event::{Event, Repair};
pub use littleraft_node::{ApplyError, Follower, Status};
