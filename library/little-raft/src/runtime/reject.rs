//! Rejects the requests that a busy, repairing or stopped replica cannot serve.
//!
//! A queue is closed only for a stop or for a repair. A stop is final, so if the replica has not
//! stopped, the cause was a repair, even if that has ended in the meantime.

use std::sync::Arc;

use little_raft_engine::error::{MembersError, ProposeError, ReadError};
use little_raft_engine::pending::Responder;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::{ApplyWork, EngineInput};

use super::Runtime;
use super::queue::Rejected;
use crate::node::NodeInput;
use crate::shared_status::SharedStatus;

impl<M: RawStateMachine> Runtime<M> {
    /// Discards work that the apply thread will not run. Reads and snapshot requests are rejected.
    /// All other work items are dropped, so their callers receive an unknown outcome.
    pub(super) fn discard(&self, works: impl IntoIterator<Item = ApplyWork<M>>) {
        for work in works {
            match work {
                ApplyWork::Read(task) => task.fail(closed(&self.status)),
                ApplyWork::Snapshot(answer) => answer.send(Err(closed(&self.status))),
                _ => {}
            }
        }
    }
}

/// Fails a request that was never queued and therefore had no effect.
pub(super) fn reject<M: RawStateMachine>(rejected: Rejected<NodeInput<M>>, status: &SharedStatus) {
    let (input, propose, read, members) = match rejected {
        Rejected::Full(input) => (
            input,
            ProposeError::Busy,
            ReadError::Busy,
            MembersError::Busy,
        ),
        Rejected::Closed(input) if !status.is_stopped() => (
            input,
            ProposeError::Repairing,
            ReadError::Repairing,
            MembersError::Repairing,
        ),
        Rejected::Closed(input) => (
            input,
            ProposeError::Stopped,
            ReadError::Stopped,
            MembersError::Stopped,
        ),
    };
    let NodeInput::Engine(input) = input else {
        return;
    };
    match input {
        EngineInput::Propose(proposal) => proposal.waiter.fail(propose),
        EngineInput::Read(task) | EngineInput::ReadAtLeast(_, task) => task.fail(read),
        EngineInput::Query(_, answer) => answer.send(Err(read)),
        EngineInput::ChangeMembers(change) => change.answer.send(Err(members)),
        // Dropping the request reports that leadership was not transferred.
        EngineInput::TransferLeadership(request) => drop(request),
        EngineInput::Applied(_) | EngineInput::SnapshotSaved(_) | EngineInput::ChunkStored(_) => {}
        EngineInput::SnapshotRead(..) | EngineInput::Rejected(_) => {}
        EngineInput::Scrubbed(_) => {}
        EngineInput::Skip(_) | EngineInput::Versions(_) | EngineInput::Raft(_) => {}
    }
}

/// Returns the error for a read that cannot be served because the engine has ended.
pub(super) fn closed(status: &SharedStatus) -> ReadError {
    if status.is_stopped() {
        ReadError::Stopped
    } else {
        ReadError::Repairing
    }
}

/// A reply handle that completes its request with an error if it is dropped without a result. The
/// error indicates why the request was dropped.
pub(super) struct GuardedResponder<T> {
    answer: Option<Responder<T, ReadError>>,
    status: Arc<SharedStatus>,
}

impl<T> GuardedResponder<T> {
    pub(super) fn new(answer: Responder<T, ReadError>, status: Arc<SharedStatus>) -> Self {
        let answer = Some(answer);
        Self { answer, status }
    }

    pub(super) fn send(mut self, outcome: Result<T, ReadError>) {
        if let Some(answer) = self.answer.take() {
            answer.send(outcome);
        }
    }
}

impl<T> Drop for GuardedResponder<T> {
    fn drop(&mut self) {
        if let Some(answer) = self.answer.take() {
            // A running replica drops work only if its queue is full.
            answer.send(Err(if self.status.is_running() {
                ReadError::Busy
            } else {
                closed(&self.status)
            }));
        }
    }
}
