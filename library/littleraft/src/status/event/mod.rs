//! Events that a replica logs and reports to its observer.

mod text;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use littleraft_core::{Campaign, LogId, RaftEvent, ReplicaId, StepDown};

use super::membership::Membership;
use crate::error::StopReason;

/// An event on a replica, including its cause. `Builder::observer` receives every event.
///
/// The `Display` implementation produces the event's log message.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// An event from the Raft core, such as an election, a rejected vote or a leader change. If
    /// another replica is faulty, the fault is reported only once, even if it affects every message
    /// from that replica.
    Raft(RaftEvent),
    /// The membership has changed.
    Members(Membership),
    /// A snapshot of the state at this position was saved.
    SnapshotTaken(LogId),
    /// This leader has started to send the snapshot at the given position to the given replica.
    SendingSnapshot(ReplicaId, LogId),
    /// A snapshot was sent to the given replica, which has stored it.
    SnapshotSent(ReplicaId),
    /// A complete snapshot at the given position was received from the given replica.
    SnapshotReceived(ReplicaId, LogId),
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
    /// A repair of this replica has started, or has finished if [`Repair::finished_at`] is set.
    Repair(Repair),
    /// An operation failed, but the replica will retry it or can continue without it. The text
    /// describes the failure.
    Warning(String),
    /// The latency of one write to the log, including the fsync.
    Synced(Duration),
    /// The round-trip time from this leader to the given follower, measured about once per second.
    RoundTrip(ReplicaId, Duration),
    /// A message of approximately this many bytes is about to be sent to the given replica. It is
    /// dropped if that replica is unreachable.
    Sent(ReplicaId, usize),
    /// A message of approximately this many bytes was received from the given replica.
    Received(ReplicaId, usize),
    /// Messages to the given replica may have been lost. The event repeats for as long as that
    /// replica is unreachable.
    Unreachable(ReplicaId),
    /// The transport cannot reach the given replica, for the given reason. The event occurs at most
    /// once per minute for each replica.
    Disconnected(ReplicaId, Arc<str>),
    /// A replica that was reported as disconnected has responded.
    Reconnected(ReplicaId),
    /// The given follower responds, but has stored no new data for five election timeouts.
    FollowerStalled(ReplicaId),
    /// The replica is stopping.
    Stopped(StopReason),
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

/// A user-supplied callback that receives events.
pub(crate) type Listener = Arc<dyn Fn(&Event) + Send + Sync>;

/// Logs a replica's events and passes them to its listeners. The replica's threads share it.
#[derive(Clone)]
pub(crate) struct Observer {
    id: ReplicaId,
    listeners: Arc<[Listener]>,
}

impl Observer {
    /// Creates the observer of replica `id`.
    pub(crate) fn new(id: ReplicaId, listeners: Vec<Listener>) -> Self {
        let listeners = listeners.into();
        Self { id, listeners }
    }

    /// Returns `true` if a listener is installed.
    pub(crate) fn has_listener(&self) -> bool {
        !self.listeners.is_empty()
    }

    /// Logs the event and passes it to the listeners.
    pub(crate) fn emit(&self, event: &Event) {
        self.log(event);
        for listener in self.listeners.iter() {
            // The panic has been logged, and there is no request to fail.
            drop(crate::runtime::panics::contain_panic("observer", || listener(event)));
        }
    }

    /// Reports a failure that does not stop the replica.
    pub(crate) fn warn(&self, text: String) {
        self.emit(&Event::Warning(text));
    }

    fn log(&self, event: &Event) {
        let id = self.id;
        match event {
            // Too frequent to log.
            Event::Synced(_) | Event::RoundTrip(..) => {}
            Event::Sent(..) | Event::Received(..) | Event::Unreachable(_) => {}
            // Followed by a `Stopped` event, which has more detail.
            Event::Raft(
                RaftEvent::Removed | RaftEvent::ClusterLostEntries(_) | RaftEvent::Replaced,
            ) => {}
            // These events are frequent, because a partitioned replica campaigns repeatedly and its
            // peers reject every vote request.
            Event::Raft(
                RaftEvent::VoteRejected(..)
                | RaftEvent::ElectionStarted(Campaign::Silence(None, _))
                | RaftEvent::FollowerMatched(_),
            ) => {
                tracing::debug!(%id, "{event}");
            }
            Event::Raft(RaftEvent::LostEntries(..)) => {
                tracing::error!(%id, "{event}");
            }
            Event::Stopped(reason) if reason.is_failure() => tracing::error!(%id, "{event}"),
            Event::Stopped(StopReason::Requested) => {}
            Event::Raft(RaftEvent::SteppedDown(
                StepDown::Transferred(..) | StepDown::NotAVoter,
            )) => {
                tracing::info!(%id, "{event}");
            }
            Event::Raft(RaftEvent::SteppedDown(_) | RaftEvent::Ignored(..)) => {
                tracing::warn!(%id, "{event}");
            }
            Event::SlowLeader { .. }
            | Event::TimeoutDoubled(_)
            | Event::DiskFull
            | Event::FollowerStalled(_)
            | Event::Disconnected(..)
            | Event::Repair(_)
            | Event::Warning(_) => {
                tracing::warn!(%id, "{event}")
            }
            _ => tracing::info!(%id, "{event}"),
        }
    }
}
