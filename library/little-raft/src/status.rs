//! Replica status and events, for monitoring.

pub use little_raft_core::{RaftEvent, State};
pub use little_raft_engine::event::{Event, Repair, Stage};

pub use crate::shared_status::{ApplyError, Follower, Status};
