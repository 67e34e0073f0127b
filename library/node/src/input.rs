//! The inputs of a running node.

use little_raft_engine::error::StopReason;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{EngineInput, Scheduler};

use crate::jobs::Job;

/// An input to a running node.
pub enum NodeInput<M: RawStateMachine> {
    /// An input to its engine.
    Engine(EngineInput<M>),
    /// Stops the engine for this reason, after a leader has transferred leadership.
    Stop(StopReason),
    /// Requests a job.
    Request(Job),
    /// A job has finished. Unless its work is complete, it runs again after a backoff.
    Finished(Job, bool),
}

impl<M: RawStateMachine> From<EngineInput<M>> for NodeInput<M> {
    fn from(input: EngineInput<M>) -> Self {
        Self::Engine(input)
    }
}

impl<M: RawStateMachine> NodeInput<M> {
    /// Returns whether the input cannot wait for the next batch.
    pub fn is_urgent(&self) -> bool {
        !matches!(self, Self::Engine(input) if !Scheduler::is_urgent(input))
    }
}
