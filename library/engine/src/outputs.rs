//! The outputs of an engine.

use littleraft_core::Message;

use crate::error::StopReason;
use crate::event::Event;
use crate::file_worker::FileWork;
use crate::log_writer::LogWork;
use crate::machine::applier::ApplyWork;
use crate::raw::RawStateMachine;
use crate::requests::completions::Completions;

/// The work that results from the engine's inputs.
///
/// The fields can be processed in any order, as long as the items within each field keep their
/// order. The exception is [`ended`](Self::ended): process it last, so that the callers that it
/// wakes see the latest status.
pub struct EngineOutputs<M: RawStateMachine> {
    /// Messages to send, each to its [destination](crate::Engine::destination).
    pub messages: Vec<Box<Message>>,
    /// A write for the log writer. Once the write has been synced, the driver must report that to
    /// the engine.
    pub write: Option<LogWork>,
    /// Work for the applier.
    pub apply: Vec<ApplyWork<M>>,
    /// File I/O for lagging replicas.
    pub files: Vec<FileWork>,
    /// Events for the log and the observer.
    pub events: Vec<Event>,
    /// Completed requests whose callers must be woken.
    pub ended: Completions,
    /// Whether to write the member file, once the status has been published. The driver must report
    /// the [result](crate::EngineInput::MembersRecorded).
    pub record_members: bool,
    /// Set if the replica must stop, for example because it was removed.
    pub stop: Option<StopReason>,
}

littleraft_core::impl_debug!(EngineOutputs<M: RawStateMachine> { messages, events, stop });

impl<M: RawStateMachine> Default for EngineOutputs<M> {
    fn default() -> Self {
        Self {
            messages: Vec::new(),
            write: None,
            apply: Vec::new(),
            files: Vec::new(),
            events: Vec::new(),
            ended: Completions::default(),
            record_members: false,
            stop: None,
        }
    }
}
