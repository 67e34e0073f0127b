//! Events that a replica logs and reports to its observer.

pub(crate) mod detail;
pub(crate) mod observer;
mod text;

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use littleraft_core::{Campaign, LogId, RaftEvent, ReplicaId, State};

use self::detail::Detail;
use super::membership::Membership;
use crate::error::StopReason;

/// An event on a replica, including its cause. `Builder::observer` receives every event.
///
/// The `Display` implementation produces the event's log message.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// The term, the leader or this replica's state has changed.
    #[non_exhaustive]
    Leadership {
        /// The current term.
        term: u64,
        /// The leader of that term, if it is known.
        leader: Option<ReplicaId>,
        /// This replica's state.
        state: State,
    },
    /// This replica has started a pre-vote or an election.
    #[non_exhaustive]
    ElectionStarted {
        /// The reason.
        cause: Campaign,
    },
    /// The membership has changed.
    Members(Membership),
    /// A snapshot of the state was saved.
    #[non_exhaustive]
    SnapshotTaken {
        /// The last entry that it covers.
        position: LogId,
    },
    /// This leader has started to send a snapshot.
    #[non_exhaustive]
    SendingSnapshot {
        /// The recipient.
        to: ReplicaId,
        /// The last entry that the snapshot covers.
        position: LogId,
    },
    /// A snapshot was sent, and its recipient has stored it.
    #[non_exhaustive]
    SnapshotSent {
        /// The recipient.
        to: ReplicaId,
    },
    /// A complete snapshot was received.
    #[non_exhaustive]
    SnapshotReceived {
        /// The sender.
        from: ReplicaId,
        /// The last entry that the snapshot covers.
        position: LogId,
    },
    /// One write to the log has become durable.
    #[non_exhaustive]
    Synced {
        /// The latency of the write, including the fsync.
        latency: Duration,
    },
    /// This leader has measured the round trip to a follower, which it does about once per second.
    #[non_exhaustive]
    RoundTrip {
        /// The follower.
        to: ReplicaId,
        /// The round-trip time.
        time: Duration,
    },
    /// A message is about to be sent. It is dropped if its recipient is unreachable.
    #[non_exhaustive]
    Sent {
        /// The recipient.
        to: ReplicaId,
        /// The approximate size.
        bytes: usize,
    },
    /// A message was received.
    #[non_exhaustive]
    Received {
        /// The sender.
        from: ReplicaId,
        /// The approximate size.
        bytes: usize,
    },
    /// Messages may have been lost. The event repeats for as long as their recipient is
    /// unreachable.
    #[non_exhaustive]
    Unreachable {
        /// The recipient.
        to: ReplicaId,
    },
    /// A repair of this replica has started, or has finished if [`Repair::finished_at`] is set.
    Repair(Repair),
    /// An operation failed, but the replica will retry it or can continue without it. The text
    /// describes the failure.
    Warning(String),
    /// The replica is stopping.
    Stopped(StopReason),
    /// Any other event, such as a rejected vote or a lost connection. A later release may give it
    /// a variant, so match it with `_`.
    Other(Diagnostic),
}

/// The subject of an [`Event::Other`]. The event's message describes it.
#[derive(Clone, Debug, PartialEq)]
pub struct Diagnostic(Detail);

impl Event {
    /// Returns the subject of an [`Other`](Self::Other), for the dashboard and our own tests.
    #[doc(hidden)]
    pub fn detail(&self) -> Option<&Detail> {
        match self {
            Self::Other(Diagnostic(detail)) => Some(detail),
            _ => None,
        }
    }
}

#[doc(hidden)]
impl From<Detail> for Event {
    fn from(detail: Detail) -> Self {
        match detail {
            Detail::Raft(RaftEvent::Leadership { term, leader, state }) => {
                Self::Leadership { term, leader, state }
            }
            Detail::Raft(RaftEvent::ElectionStarted(cause)) => Self::ElectionStarted { cause },
            detail => Self::Other(Diagnostic(detail)),
        }
    }
}

/// One self-healing run on a member.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Repair {
    /// A description of the corruption or data loss.
    pub cause: String,
    /// The time at which the problem was detected.
    pub started_at: SystemTime,
    /// The time at which the repair finished, or `None` while it is in progress.
    pub finished_at: Option<SystemTime>,
    /// The directory to which the old data was moved. It is deleted after the repair.
    pub old_data: Option<PathBuf>,
    /// The reason why the repair is waiting for the other members, if it is.
    pub waiting: Option<String>,
}

impl Repair {
    /// Creates a repair that is still in progress.
    #[doc(hidden)]
    pub fn new(cause: String, started_at: SystemTime) -> Self {
        Self { cause, started_at, finished_at: None, old_data: None, waiting: None }
    }
}
