//! The inputs of an engine.

use std::sync::Arc;

use bytes::Bytes;
use littleraft_core::message::InstallSnapshotReply;
use littleraft_core::{Input, Member, MemberId, Message, ReplicaId, SnapshotMeta};

use crate::corruption::Corruption;
use crate::error::{ReadError, Rejected, StopReason, TransferError};
use crate::machine::applier::Applied;
use crate::pending::Responder;
use crate::raw::RawStateMachine;
use crate::requests::changes::ChangeRequest;
use crate::requests::proposals::Submission;
use crate::requests::reads::ReadTask;
use crate::snapshots::snapshot_sender::SnapshotRead;

/// An input to the engine.
pub enum EngineInput<M: RawStateMachine> {
    /// A proposal.
    Propose(Submission<M::Response>),
    /// A linearizable read.
    Read(Box<dyn ReadTask<M>>),
    /// A query for the leader's state machine.
    Query(Bytes, Responder<Bytes, ReadError>),
    /// A read that runs once the given index is applied.
    ReadAtLeast(u64, Box<dyn ReadTask<M>>),
    /// A membership change.
    ChangeMembers(Box<ChangeRequest>),
    /// A leadership transfer.
    TransferLeadership(TransferRequest),
    /// A progress report from the applier.
    Applied(Applied),
    /// The result of saving a snapshot.
    SnapshotSaved(Result<SnapshotMeta, Arc<str>>),
    /// The result of storing a received snapshot chunk.
    ChunkStored(StoredChunk),
    /// The result of reading from a snapshot that is being sent to the given follower.
    SnapshotRead(MemberId, SnapshotRead),
    /// Another replica has rejected this one.
    Rejected(Rejected),
    /// The initial members of an idle replica's cluster. A running engine ignores them.
    Initialize(Vec<Member>),
    /// Stops the engine for this reason, after a leader has transferred leadership.
    Stop(StopReason),
    /// A read has found corruption in old data, without which the replica can keep serving. The
    /// engine stops for a repair once the other members form a majority.
    Unreadable(Corruption),
    /// Whether the member file was written. A failed write is repeated after a backoff.
    MembersRecorded(bool),
    /// An input that only concerns the Raft core, such as a message, a completed sync or entries
    /// for a follower.
    Raft(Input),
}

littleraft_core::impl_debug!(EngineInput<M: RawStateMachine>);

impl<M: RawStateMachine> EngineInput<M> {
    /// Creates the input for a received message.
    pub fn message(message: Box<Message>) -> Self {
        Self::Raft(Input::Message(message))
    }

    /// Returns whether a caller waits for the outcome of this input.
    pub fn is_request(&self) -> bool {
        matches!(
            self,
            Self::Propose(_)
                | Self::Read(_)
                | Self::Query(..)
                | Self::ReadAtLeast(..)
                | Self::ChangeMembers(_)
                | Self::TransferLeadership(_)
        )
    }

    /// Returns the size of a request's payload, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Propose(proposal) => proposal.payload.len(),
            Self::Query(query, _) => query.len(),
            _ => 0,
        }
    }
}

/// The result of storing a snapshot chunk.
#[derive(Debug)]
pub struct StoredChunk {
    /// The sender of the chunk.
    pub from: MemberId,
    /// The snapshot metadata.
    pub base: SnapshotMeta,
    /// The reply. It reports the snapshot as received once the whole file is durable.
    pub reply: InstallSnapshotReply,
}

/// A request to transfer leadership.
#[derive(Debug)]
pub struct TransferRequest {
    /// The target, or `None` for the voter with the most up-to-date log.
    pub to: Option<ReplicaId>,
    /// Receives the id of the new leader.
    pub answer: Responder<ReplicaId, TransferError>,
}
