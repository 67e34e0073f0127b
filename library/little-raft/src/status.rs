//! Replica status and events, for monitoring.

pub use little_raft_core::{Campaign, IgnoreReason, RaftEvent, State, StepDown, VoteRejection};
pub use little_raft_engine::event::{Event, Repair};
pub use little_raft_node::{ApplyError, Follower, Status};

pub use crate::client::probe::{PeerProbe, RemoteStatus};
