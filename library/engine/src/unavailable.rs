//! Fails requests that a replica cannot serve. They have had no effect.

use crate::error::{MembersError, ProposeError, ReadError, Rejected, TransferError};
use crate::inputs::EngineInput;
use crate::machine::applier::ApplyWork;
use crate::raw::RawStateMachine;

/// The reason why a replica cannot serve any kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unavailable {
    /// A queue is full.
    Busy,
    /// The engine has stopped, and a repair will replace it.
    Repairing,
    /// The replica has no cluster yet.
    Joining,
    /// The replica has stopped.
    Stopped,
}

impl Unavailable {
    pub(crate) fn errors(self) -> (ProposeError, ReadError, MembersError) {
        match self {
            Self::Busy => (ProposeError::Busy, ReadError::Busy, MembersError::Busy),
            Self::Repairing => (
                ProposeError::Repairing,
                ReadError::Repairing,
                MembersError::Repairing,
            ),
            Self::Joining => (
                ProposeError::NoLeader,
                ReadError::NoLeader,
                MembersError::NoLeader,
            ),
            Self::Stopped => (
                ProposeError::Stopped,
                ReadError::Stopped,
                MembersError::Stopped,
            ),
        }
    }

    /// Fails the request in an input, if there is one.
    pub fn reject<M: RawStateMachine>(self, input: EngineInput<M>) {
        self.reject_because(None, input);
    }

    /// Like [`reject`](Self::reject). If a peer has `rejected` a joining replica, the error says so.
    pub fn reject_because<M: RawStateMachine>(
        self,
        rejected: Option<&Rejected>,
        input: EngineInput<M>,
    ) {
        let (mut propose, mut read, members) = self.errors();
        if self == Self::Joining {
            (propose, read) = (
                ProposeError::no_leader(rejected),
                ReadError::no_leader(rejected),
            );
        }
        match input {
            EngineInput::Propose(proposal) => proposal.waiter.fail(propose),
            EngineInput::Read(task) | EngineInput::ReadAtLeast(_, task) => task.fail(read),
            EngineInput::Query(_, answer) => answer.send(Err(read)),
            EngineInput::ChangeMembers(change) => change.answer.send(Err(members)),
            EngineInput::TransferLeadership(request) => {
                request.answer.send(Err(TransferError::NoLeader));
            }
            _ => {}
        }
    }

    /// Fails work that the applier will not run. The proposals in a batch get an unknown outcome.
    pub fn discard<M: RawStateMachine>(self, work: ApplyWork<M>) {
        let (_, error, _) = self.errors();
        match work {
            ApplyWork::Read(task) => task.fail(error),
            ApplyWork::Snapshot(answer) => answer.send(Err(error)),
            ApplyWork::Export(export) => export(Err(error)),
            _ => {}
        }
    }
}
