//! The events of a replica, for its observer and its log.

mod text;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

pub use little_raft_core::{Campaign, IgnoreReason, RaftEvent, StepDown, VoteRefusal};
use little_raft_core::{Membership, Position, ReplicaId};

use crate::error::StopReason;

pub(crate) use text::explain;

/// Something that a replica did or noticed, with its cause. `Builder::observer` gets all of them.
///
/// Written as text, an event is the line that the log has for it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// The algorithm's news: why an election began, why a vote was refused, why a leader stepped down, who leads. A fault
    /// of another replica is told once, though the algorithm finds it in every message.
    Raft(RaftEvent),
    /// These are the group's members now.
    Members(Membership),
    /// A snapshot of the state at this position was saved.
    SnapshotTaken(Position),
    /// This replica has installed a snapshot that was sent from here.
    SnapshotSent(ReplicaId),
    /// A whole snapshot has arrived from this replica. It is of the state at this position.
    SnapshotReceived(ReplicaId, Position),
    /// The log can't grow: the disk is full, or the process has too many open files. Nothing is proposed meanwhile.
    /// Also reported while applying is paused.
    DiskFull,
    /// The log can grow again.
    DiskFree,
    /// This leader is transferring leadership, because its state machine is stuck in work that
    /// another voter completed long ago.
    ApplyStalled {
        /// The last index that the state machine has applied.
        applied: u64,
        /// The time since it last made progress.
        duration: Duration,
        /// The voter that is to take over.
        successor: ReplicaId,
    },
    /// This replica has begun to heal, or is whole again if the repair has ended.
    Healing(Repair),
    /// Something failed that the replica tries again, or can do without. The text says what, and why.
    Warning(String),
    /// A batch of writes has passed this stage, and spent this time in it.
    Stage(Stage, Duration),
    /// To write to the log and to flush it has taken this time.
    Flushed(Duration),
    /// This follower has answered this leader after this time: the shortest of a second.
    RoundTrip(ReplicaId, Duration),
    /// This number of bytes is about to leave for this replica. They are lost if it can't be reached.
    Sent(ReplicaId, usize),
    /// This number of bytes has come from this replica.
    Received(ReplicaId, usize),
    /// Messages to this replica may have been lost. This comes again as long as it can't be reached.
    Unreachable(ReplicaId),
    /// The replica stops.
    Stopped(StopReason),
}

/// A part of the time that a write takes. The parts follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// From the call of `propose` until the algorithm has taken it in. That includes the wait for a leader.
    Queued,
    /// Until it is written to this replica's log and flushed.
    Flushed,
    /// Until a quorum has it durably. Only a leader tells this.
    Committed,
    /// Until this replica's state machine has applied it.
    Applied,
}

/// One repair of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Repair {
    /// The damage or the loss.
    pub cause: String,
    /// When it was found.
    pub began: SystemTime,
    /// When the member was whole again. `None` until then.
    pub ended: Option<SystemTime>,
    /// The folder to which the old data was moved. It is removed at the end, unless the state had differed.
    pub old_data: Option<PathBuf>,
}

impl Repair {
    /// Describes a repair that has not ended.
    #[doc(hidden)]
    pub fn new(cause: String, began: SystemTime) -> Self {
        Self {
            cause,
            began,
            ended: None,
            old_data: None,
        }
    }
}

/// The function that a user gave to hear the events.
pub type Listener = Arc<dyn Fn(&Event) + Send + Sync>;

/// Takes a replica's events to its log and to its listener. The threads of a replica share it.
#[derive(Clone)]
pub struct Observer {
    id: ReplicaId,
    listener: Option<Listener>,
}

impl Observer {
    /// Creates the observer of replica `id`.
    pub fn new(id: ReplicaId, listener: Option<Listener>) -> Self {
        Self { id, listener }
    }

    /// Whether anybody hears what is not in the log.
    pub fn has_listener(&self) -> bool {
        self.listener.is_some()
    }

    /// Logs the event and passes it to the listener.
    pub fn tell(&self, event: &Event) {
        self.log(event);
        if let Some(listener) = &self.listener {
            listener(event);
        }
    }

    /// Warns of something that failed and is no reason to stop.
    pub fn warn(&self, text: String) {
        self.tell(&Event::Warning(text));
    }

    fn log(&self, event: &Event) {
        let id = self.id;
        match event {
            // These happen all the time.
            Event::Stage(..) | Event::Flushed(_) | Event::RoundTrip(..) => {}
            Event::Sent(..) | Event::Received(..) | Event::Unreachable(_) => {}
            // The reason to stop follows, and says more.
            Event::Raft(
                RaftEvent::Removed | RaftEvent::Diverged(_) | RaftEvent::WitnessMismatch,
            ) => {}
            // A replica that is cut off campaigns again and again, and the others refuse it each time.
            Event::Raft(
                RaftEvent::VoteRefused(..)
                | RaftEvent::Campaigns(Campaign::Silence(None, _))
                | RaftEvent::Matches(_),
            ) => {
                tracing::debug!(%id, "{event}");
            }
            Event::Raft(RaftEvent::LostEntries(..)) => {
                tracing::error!(%id, "{event}");
            }
            Event::Stopped(reason) if reason.is_failure() => tracing::error!(%id, "{event}"),
            Event::Stopped(StopReason::Requested) => {}
            Event::Raft(RaftEvent::SteppedDown(StepDown::Transferred(_) | StepDown::NotAVoter)) => {
                tracing::info!(%id, "{event}");
            }
            Event::Raft(
                RaftEvent::SteppedDown(_)
                | RaftEvent::Ignored(..)
                | RaftEvent::StaleStart
                | RaftEvent::Replaced(_),
            ) => {
                tracing::warn!(%id, "{event}");
            }
            Event::ApplyStalled { .. }
            | Event::DiskFull
            | Event::Healing(_)
            | Event::Warning(_) => {
                tracing::warn!(%id, "{event}")
            }
            _ => tracing::info!(%id, "{event}"),
        }
    }
}
