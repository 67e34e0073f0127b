//! The events that are only diagnostics, and may change in any release.

use std::sync::Arc;
use std::time::Duration;

use littleraft_core::{RaftEvent, ReplicaId};

/// The subject of an event that has no public variant.
#[derive(Clone, Debug, PartialEq)]
pub enum Detail {
    /// An event from the Raft core, such as a rejected vote. If another replica is faulty, the
    /// fault is reported only once, even if it affects every message from that replica.
    Raft(RaftEvent),
    /// The log cannot grow, because the disk is full or the process has too many open files.
    /// Proposals are paused until the log can grow again. This event is also reported when a full
    /// disk pauses the state machine.
    DiskFull,
    /// The log can grow again.
    DiskFree,
    /// This leader is transferring leadership, because another voter would have been clearly faster
    /// for several seconds. The durations are medians over about ten seconds.
    SlowLeader {
        /// The round trip to a majority.
        round_trip: Duration,
        /// The time until a new entry is durable on this replica.
        sync_lag: Duration,
        /// The time until a committed entry is applied on this replica.
        apply_lag: Duration,
        /// The voter that is to take over.
        successor: ReplicaId,
    },
    /// The effective election timeout has doubled, and now has the given value.
    TimeoutDoubled(Duration),
    /// The transport cannot reach the given replica, for the given reason. The event occurs at most
    /// once per minute for each replica.
    Disconnected(ReplicaId, Arc<str>),
    /// A replica that was reported as disconnected has responded.
    Reconnected(ReplicaId),
    /// The given follower responds, but has stored no new data for five election timeouts.
    FollowerStalled(ReplicaId),
}
