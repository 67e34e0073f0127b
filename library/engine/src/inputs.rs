//! The inputs of an engine.

use std::sync::Arc;

use bytes::Bytes;
use little_raft_core::{Base, Input, Message, ReplicaId};

use crate::error::{ReadError, Refused, TransferError};
use crate::machine::applier::Applied;
use crate::machine::skips::SkipCommand;
use crate::machine::versions::Versions;
use crate::pending::Answer;
use crate::raw::RawStateMachine;
use crate::snapshots::files::StoredPiece;
use crate::snapshots::snapshot_sender::Reading;
use crate::waiting::changes::ChangeRequest;
use crate::waiting::reads::ReadTask;
use crate::waiting::submission::Submission;

/// One thing that happened to a replica.
pub enum EngineInput<M: RawStateMachine> {
    /// A user proposes.
    Propose(Submission<M::Response>),
    /// A user reads.
    Read(Box<dyn ReadTask<M>>),
    /// A user asks the leader's state machine.
    Ask(Bytes, Answer<Bytes, ReadError>),
    /// A user reads once this index is applied.
    ReadAtLeast(u64, Box<dyn ReadTask<M>>),
    /// A user changes the members.
    ChangeMembers(Box<ChangeRequest>),
    /// A user transfers leadership.
    TransferLeadership(TransferRequest),
    /// The applier has done a piece of work.
    Applied(Applied),
    /// The applier has changed the cluster version or the progress of an upgrade.
    Versions(Versions),
    /// A snapshot was saved, or could not be.
    SnapshotSaved(Result<Base, Arc<str>>),
    /// A piece of a received snapshot was stored, or could not be.
    PieceStored(StoredPiece),
    /// Something was read of a snapshot for this follower.
    Reading(ReplicaId, Reading),
    /// A replica was reached at this address; or this is where others reach this one.
    Found(ReplicaId, String),
    /// Another replica refuses this one.
    Refused(Refused),
    /// This replica has something to say about an entry that is to be skipped.
    Skip(SkipCommand),
    /// Anything that concerns the algorithm alone: a message, a flush, entries for a follower.
    Raft(Input),
}

impl<M: RawStateMachine> EngineInput<M> {
    /// A message that arrived.
    pub fn message(message: Box<Message>) -> Self {
        Self::Raft(Input::Message(message))
    }
}

/// A user's request that another replica leads.
pub struct TransferRequest {
    /// The next leader; if none is named, the voter whose log is furthest.
    pub to: Option<ReplicaId>,
    /// Is answered with the next leader.
    pub answer: Answer<ReplicaId, TransferError>,
}
