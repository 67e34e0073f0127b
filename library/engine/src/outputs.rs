//! The outputs of an engine.

use little_raft_core::{Message, RaftEvent};

use crate::error::StopReason;
use crate::event::Event;
use crate::log_writer::LogWork;
use crate::machine::applier::ApplyWork;
use crate::raw::RawStateMachine;
use crate::recorded::Recording;
use crate::snapshots::files::FileWork;
use crate::waiting::ended::EndedWaits;

/// All that has to be done after some inputs. The fields may be worked on in any order, each one in its own order;
/// but [`ended`](Self::ended) comes last, so that its owners find the newest status.
pub struct EngineOutputs<M: RawStateMachine> {
    /// Messages to send.
    pub messages: Vec<Box<Message>>,
    /// A write for the log writer. Once it is flushed, the algorithm gets an input that says so.
    pub write: Option<LogWork>,
    /// Work for the applier.
    pub apply: Vec<ApplyWork<M>>,
    /// Work on files for replicas that lag.
    pub files: Vec<FileWork>,
    /// A part of the record of this replica, to be kept in order.
    pub record: Option<Recording>,
    /// Events for the log and the observer.
    pub events: Vec<Event>,
    /// Waits that have ended.
    pub ended: EndedWaits,
    /// The replica must stop: it is no longer a member, or was started as what it is not.
    pub stop: Option<StopReason>,
}

impl<M: RawStateMachine> Default for EngineOutputs<M> {
    fn default() -> Self {
        Self {
            messages: Vec::new(),
            write: None,
            apply: Vec::new(),
            files: Vec::new(),
            record: None,
            events: Vec::new(),
            ended: EndedWaits::default(),
            stop: None,
        }
    }
}

/// Gives the reason to stop, if the event is the end of this replica.
pub(super) fn reason_to_stop(event: &RaftEvent) -> Option<StopReason> {
    match *event {
        RaftEvent::Removed => Some(StopReason::Removed),
        RaftEvent::Diverged(at) => Some(StopReason::GroupLostEntries { at }),
        RaftEvent::WitnessMismatch => Some(StopReason::RoleMismatch),
        _ => None,
    }
}
