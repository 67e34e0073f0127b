//! Fails requests that a replica cannot serve. They have had no effect.

use crate::error::Unavailable;
use crate::inputs::EngineInput;
use crate::machine::applier::ApplyWork;
use crate::raw::RawStateMachine;

impl<M: RawStateMachine> EngineInput<M> {
    /// Fails the request in this input, if there is one.
    pub fn reject(self, cause: Unavailable) {
        match self {
            Self::Propose(proposal) => proposal.waiter.fail(cause.into()),
            Self::Read(task) | Self::ReadAtLeast(_, task) => task.fail(cause.into()),
            Self::Query(_, answer) => answer.send(Err(cause.into())),
            Self::ChangeMembers(change) => change.answer.send(Err(cause.into())),
            Self::TransferLeadership(request) => request.answer.send(Err(cause.into())),
            _ => {}
        }
    }
}

impl<M: RawStateMachine> ApplyWork<M> {
    /// Fails work that the applier will not run. The proposals in a batch get an unknown outcome.
    pub fn discard(self, cause: Unavailable) {
        match self {
            Self::Read(task) => task.fail(cause.into()),
            Self::Snapshot(answer) => answer.send(Err(cause.into())),
            Self::Export(export) => export(Err(cause.into())),
            _ => {}
        }
    }
}
