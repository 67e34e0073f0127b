//! Client requests and their responses. The wire format is in `FORMAT.md` of the network crate.

use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{
    Change, Codec, InstanceId, Member, Membership, Position, ReplicaId, Timing, codec_enum,
    codec_struct,
};
use thiserror::Error;

use little_raft_engine::session::Once;

use crate::command::EncodedCommand;
use crate::shared_status::Status;

/// A request to a replica. The response is either a [`Failure`] or the result described for each
/// variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Returns the committed instance id and the members' addresses according to this replica.
    Addresses,
    /// Registers a session.
    Register,
    /// Proposes a command, which is deduplicated by its session key.
    Propose { once: Once, command: EncodedCommand },
    /// Sends a query to the leader's state machine.
    Query(Bytes),
    /// Returns the current membership.
    Members,
    /// Changes the membership, provided that its current version is `version`.
    Change { changes: Vec<Change>, version: u64 },
    /// Demotes a member to learner, so that the member can discard its corrupt data.
    Demote(Demotion),
    /// Returns a [`PeerReply`].
    PeerInfo,
    /// Returns the next snapshot chunk for a member of this cluster. If `index_min` is set, the
    /// request starts a new download of a snapshot that covers that index.
    Chunk {
        cluster: u64,
        id: ReplicaId,
        index_min: Option<u64>,
    },
    /// Adds a new replica, and returns the cluster id once the replica is a member.
    Join(JoinRequest),
    /// Returns a [`Report`].
    Report,
    /// Transfers leadership from this replica to another, and returns the id of the new leader.
    Transfer(ReplicaId),
}

impl Request {
    /// Encodes the request with its timeout, and with the only instance that may execute it.
    pub(crate) fn encode_with(&self, timeout: Duration, instance: Option<InstanceId>) -> Bytes {
        (timeout, instance, self.clone()).to_bytes()
    }
}

/// A running replica's description of itself and its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerReply {
    /// The cluster id.
    pub cluster: u64,
    /// The committed instance id.
    pub instance: Option<InstanceId>,
    /// The token hash of the peer's cluster, or else of its settings. It is `None` if the peer
    /// is joining without a token.
    pub token_hash: Option<u64>,
    /// Whether the peer has a leader.
    pub has_leader: bool,
    /// The members.
    pub members: Vec<Member>,
    /// The version of the peer's state machine.
    pub version: String,
    /// The index of the last entry that the peer has applied.
    pub applied: u64,
}

impl PeerReply {
    /// Describes the replica that has this status and this version of the state machine.
    pub fn new(status: &Status, version: String) -> Self {
        Self {
            cluster: status.cluster_id,
            instance: status.instance,
            token_hash: status.token_hash,
            has_leader: status.leader.is_some(),
            members: status.members.to_vec(),
            version,
            applied: status.applied,
        }
    }
}

codec_struct! {
    PeerReply { cluster, instance, token_hash, members, version, has_leader, applied }
}

/// A replica that requests to be added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JoinRequest {
    /// The id of the only cluster that the replica may join, if configured.
    pub(crate) cluster: Option<u64>,
    pub(crate) id: ReplicaId,
    pub(crate) address: String,
    pub(crate) witness: bool,
    /// The highest version that the joining replica's state machine supports.
    pub(crate) version: u32,
    /// The hash of its token, or `None` if it adopts the cluster's.
    pub(crate) token_hash: Option<u64>,
}

/// A stopped member's request to be demoted to learner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demotion {
    /// The id of the member's cluster.
    pub cluster: u64,
    /// The id of the member.
    pub id: ReplicaId,
    /// The instance id in the member's member file.
    pub instance: Option<InstanceId>,
    /// The position of the member's last intact log entry.
    pub last: Position,
}

impl Demotion {
    /// Returns whether the request was sent to the instance with this committed membership. If not,
    /// the member may have the only remaining copy of another cluster's data.
    ///
    /// The member's directory need not be the bound one, because an old volume may have returned.
    pub fn is_for(&self, members: &Membership) -> bool {
        self.instance.is_none() || self.instance == members.instance
    }
}

/// A summary of a replica's [`Status`](crate::status::Status), for administrative tools.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The id of the cluster.
    pub cluster: u64,
    /// The id of the replica.
    pub id: ReplicaId,
    /// The current leader, if known.
    pub leader: Option<ReplicaId>,
    /// The current term.
    pub term: u64,
    /// The index of the last entry that is known to be committed.
    pub committed: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The latest membership, which may be uncommitted.
    pub members: Vec<Member>,
    /// The timeouts in effect.
    pub timing: Timing,
    /// A description of a repair or a promotion in progress, or of an error in applying or in
    /// taking snapshots.
    pub problem: Option<String>,
}

codec_struct! {
    Demotion { cluster, id, instance, last }
    JoinRequest { cluster, id, address, witness, version, token_hash }
    Report { cluster, id, leader, term, committed, applied, members, timing, problem }
}

/// The reason why a request failed. The strings are human-readable.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum Failure {
    /// The request was rejected permanently.
    #[error("{0}")]
    Rejected(String),
    /// The request was not executed, but a retry may succeed.
    #[error("{0}")]
    Transient(String),
    /// The request may have been executed already, or may be executed later.
    #[error("{0}")]
    Unknown(String),
    /// The request was executed, but its response is unavailable for the given reason.
    #[error("the request was executed, but {0}")]
    NoReply(String),
    /// The request was not executed, because the session has expired.
    #[error("the session has expired")]
    SessionExpired,
    /// The joining replica was not added, because it does not support this cluster version.
    #[error("this binary is too old to join: the cluster is at version {0}")]
    TooOld(u32),
    /// The membership was not changed, because a learner has not caught up.
    #[error("{0}")]
    Lagging(String),
}

impl Failure {
    /// Returns whether another attempt may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Transient(_) | Self::Unknown(_))
    }
}

codec_enum! {
    Request as "request" {
        Addresses = 0, Register = 1, Propose { once, command } = 2, Query(query) = 3, Members = 4,
        Change { changes, version } = 5, Demote(demotion) = 6, PeerInfo = 7,
        Chunk { cluster, id, index_min } = 8, Join(joiner) = 9, Report = 10, Transfer(to) = 11,
    }
    Failure as "failure" {
        Rejected(text) = 0, Transient(text) = 1, Unknown(text) = 2, SessionExpired = 3, NoReply(text) = 4, TooOld(version) = 5,
        Lagging(text) = 6,
    }
}
