//! The outputs of an engine.

use little_raft_core::Message;

use crate::engine::log_writer::LogWork;
use crate::engine::machine::applier::ApplyWork;
use crate::engine::recorded::Recording;
use crate::engine::snapshots::files::FileWork;
use crate::engine::waiting::ended::EndedWaits;
use crate::error::{GroupLostEntries, StopReason};
use crate::event::Event;
use crate::state_machine::StateMachine;

/// All that has to be done after some inputs. The fields may be worked on in any order, each one in its own order;
/// but [`ended`](Self::ended) comes last, so that its owners find the newest status.
pub struct Outputs<M: StateMachine> {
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
    /// News for the log and the observer.
    pub events: Vec<Event>,
    /// Waits that have ended.
    pub ended: EndedWaits,
    /// The replica must stop: it is no longer a member, or was started as what it is not.
    pub stop: Option<StopReason>,
}

impl<M: StateMachine> Default for Outputs<M> {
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
pub(super) fn reason_to_stop(event: &little_raft_core::Event) -> Option<StopReason> {
    use little_raft_core::Event;
    match *event {
        Event::Removed => Some(StopReason::Removed),
        Event::Diverged(at) => Some(GroupLostEntries { at }.into()),
        Event::WitnessMismatch => Some(StopReason::Misfit),
        _ => None,
    }
}
