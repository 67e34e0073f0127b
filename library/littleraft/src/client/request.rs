//! The requests between replicas. The wire format is in `FORMAT.md` of the network crate.

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use bytes::Bytes;
use littleraft_core::{Codec, InstanceId, ReplicaId, codec_enum, codec_struct};
use littleraft_node::Demotion;
use thiserror::Error;

/// A request to a replica. The response is either a [`Failure`] or the result described for each
/// variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Returns the committed membership.
    Members,
    /// Demotes a member to learner, so that the member can discard its corrupt data.
    Demote(Demotion),
    /// Returns a `PeerReply`.
    PeerInfo,
    /// Adds a new replica, and returns the cluster id once the replica is a member.
    Join(JoinRequest),
    /// Transfers leadership on behalf of a follower, and returns the id of the new leader.
    Transfer {
        /// The follower's instance id, if it has one.
        instance: Option<InstanceId>,
        to: Option<ReplicaId>,
    },
}

impl Request {
    /// Encodes the request with its timeout.
    pub(crate) fn encode_with(&self, timeout: Duration) -> Bytes {
        (timeout, self.clone()).to_bytes()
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

codec_struct! {
    JoinRequest { cluster, id, address, witness, token_hash }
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
}

impl Failure {
    /// Returns whether another attempt may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Transient(_) | Self::Unknown(_))
    }
}

/// Decodes a response. The outer error means that no running replica responded.
pub(crate) fn decode_response(response: Bytes) -> io::Result<Result<Bytes, Failure>> {
    if response.is_empty() {
        let text = "the replica is not running";
        return Err(io::Error::new(ErrorKind::ConnectionRefused, text));
    }
    Codec::from_bytes(response).map_err(io::Error::other)
}

/// Returns the deadline for a timeout, which may be `Duration::MAX`.
pub(crate) fn after(timeout: Duration) -> Instant {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    Instant::now() + timeout.min(YEAR)
}

codec_enum! {
    Request as "request" {
        Members = 0, Demote(demotion) = 1, PeerInfo = 2, Join(joiner) = 3,
        Transfer { instance, to } = 4,
    }
    Failure as "failure" {
        Rejected(text) = 0, Transient(text) = 1, Unknown(text) = 2,
    }
}
