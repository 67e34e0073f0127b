//! Client requests and their responses. The wire format is in `FORMAT.md` of the network crate.

use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{
    Change, Codec, InstanceId, Member, ReplicaId, Timing, codec_enum, codec_struct,
};
use little_raft_engine::identity::token_hash;
use little_raft_engine::session::RequestId;
use little_raft_node::Demotion;
use thiserror::Error;

/// A request to a replica. The response is either a [`Failure`] or the result described for each
/// variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Returns the committed instance id and the members' addresses according to this replica.
    Addresses,
    /// Registers a session.
    Register,
    /// Proposes a command, which is deduplicated by its session key.
    Propose {
        request_id: RequestId,
        command: Bytes,
    },
    /// Sends a query to the leader's state machine.
    Query(Bytes),
    /// Returns the current membership.
    Members,
    /// Changes the membership, provided that its current version is `version`.
    Change { changes: Vec<Change>, version: u64 },
    /// Demotes a member to learner, so that the member can discard its corrupt data.
    Demote(Demotion),
    /// Returns a `PeerReply`.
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
    /// Returns a [`RemoteStatus`].
    Report,
    /// Transfers leadership, and returns the id of the new leader.
    Transfer(Option<ReplicaId>),
    /// Runs an encoded query as a linearizable read, and returns the encoded answer.
    Read(Bytes),
    /// Closes the session with this id.
    Close(u64),
}

impl Request {
    /// Encodes the request with its timeout, and with the only instance that may execute it.
    pub(crate) fn encode_with(&self, timeout: Duration, instance: Option<InstanceId>) -> Bytes {
        (timeout, instance, self.clone()).to_bytes()
    }
}

/// A replica that requests to be added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JoinRequest {
    /// The id of the only cluster that the replica may join, if configured.
    pub(crate) cluster: Option<u64>,
    pub(crate) id: ReplicaId,
    pub(crate) address: String,
    pub(crate) witness: bool,
    /// The hash of its token, or `None` if it adopts the cluster's.
    pub(crate) token_hash: Option<u64>,
}

/// A summary of a replica's [`Status`](crate::status::Status), returned by
/// [`Client::status`](crate::Client::status).
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct RemoteStatus {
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
    #[serde(skip)]
    pub(crate) token_hash: Option<u64>,
}

impl RemoteStatus {
    /// Returns whether the replica's cluster has this
    /// [token](crate::config::BootstrapOptions::token), or `None` if the replica is joining and has
    /// not received one.
    pub fn has_token(&self, token: &str) -> Option<bool> {
        Some(self.token_hash? == token_hash(token))
    }
}

codec_struct! {
    JoinRequest { cluster, id, address, witness, token_hash }
    RemoteStatus { cluster, id, leader, term, committed, applied, members, timing, problem, token_hash }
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
        Addresses = 0, Register = 1, Propose { request_id, command } = 2, Query(query) = 3, Members = 4,
        Change { changes, version } = 5, Demote(demotion) = 6, PeerInfo = 7,
        Chunk { cluster, id, index_min } = 8, Join(joiner) = 9, Report = 10, Transfer(to) = 11,
        Read(query) = 12, Close(session) = 13,
    }
    Failure as "failure" {
        Rejected(text) = 0, Transient(text) = 1, Unknown(text) = 2, SessionExpired = 3, NoReply(text) = 4,
        Lagging(text) = 5,
    }
}
