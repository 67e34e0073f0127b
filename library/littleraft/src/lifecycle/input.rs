//! The inputs of a node.

use littleraft_core::Member;
use littleraft_engine::error::StopReason;
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{Corruption, EngineInput, Scheduler};

use super::jobs::Job;

/// An input to a node.
pub enum NodeInput<M: RawStateMachine> {
    /// An input to its engine.
    Engine(EngineInput<M>),
    /// Gives an idle replica the initial members of its cluster.
    Initialize(Vec<Member>),
    /// Stops the engine for this reason, after a leader has transferred leadership.
    Stop(StopReason),
    /// A read has found corruption in old data, without which the replica can keep serving. The
    /// engine stops for a repair once the other members form a majority.
    Unreadable(Corruption),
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
