//! The requests of a program outside of the group, and the replies. `FORMAT.md` of the network describes the bytes.

use std::time::Duration;

use bytes::Bytes;
use little_raft_core::{Change, Codec, Position, ReplicaId, codec_enum, codec_struct};
use thiserror::Error;

use little_raft_engine::session::Once;

use crate::command::EncodedCommand;

/// A request to a replica. The time that it may take comes first on the wire. The reply is a [`Failure`], or what is named here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Where the members are, as far as this replica knows.
    Addresses,
    /// A new session.
    Register,
    /// A command, which counts once under this name.
    Propose { once: Once, command: EncodedCommand },
    /// A question to the leader's state machine.
    Ask(Bytes),
    /// The members as they are now.
    Members,
    /// A change of the members, if they still have this version.
    Change { changes: Vec<Change>, version: u64 },
    /// A member of this cluster only learns from now on, so that it can give up its damaged data. `last` is its newest entry.
    Renew {
        cluster: u64,
        id: ReplicaId,
        /// The group must know the member by one of these data directories.
        directory_ids: Vec<u64>,
        last: Position,
    },
    /// An [`About`].
    About,
    /// The next piece of a snapshot for a member of this cluster. With `index_min`, another snapshot begins, which reaches that index.
    Piece {
        cluster: u64,
        id: ReplicaId,
        index_min: Option<u64>,
    },
    /// Adds a new replica, and returns the cluster id once it is a member.
    Join(Newcomer),
}

impl Request {
    /// Encodes the request with its timeout.
    pub(super) fn encode_with(&self, timeout: Duration) -> Bytes {
        (timeout, self.clone()).to_bytes()
    }
}

/// A replica that requests to be added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Newcomer {
    /// The only cluster that it may join, if it has named one.
    pub(crate) cluster: Option<u64>,
    pub(crate) id: ReplicaId,
    pub(crate) address: String,
    pub(crate) witness: bool,
    /// The highest version that its state machine supports.
    pub(crate) version: u32,
}

/// A replica's description of itself, for a member that heals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct About {
    pub(crate) cluster: u64,
    /// The version of its state machine.
    pub(crate) version: String,
    pub(crate) has_leader: bool,
    pub(crate) applied: u64,
}

codec_struct! {
    About { cluster, version, has_leader, applied }
    Newcomer { cluster, id, address, witness, version }
}

/// Why a replica has not done what was asked. The texts are for people.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum Failure {
    /// It was not done, and never will be.
    #[error("{0}")]
    Refused(String),
    /// It was not done. Another replica may do it, or this one later.
    #[error("{0}")]
    NotNow(String),
    /// It may have been done, or may yet be.
    #[error("{0}")]
    Unknown(String),
    /// It was done, and there is no reply for this reason.
    #[error("it was done, and {0}")]
    NoReply(String),
    /// It was not done, because the group has forgotten the session.
    #[error("the session has expired")]
    SessionExpired,
    /// The newcomer was not added, because it does not support this cluster version.
    #[error("the cluster is at version {0}")]
    TooOld(u32),
}

impl Failure {
    /// Returns whether another attempt may succeed.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::NotNow(_) | Self::Unknown(_))
    }
}

codec_enum! {
    Request as "request" {
        Addresses = 0, Register = 1, Propose { once, command } = 2, Ask(question) = 3, Members = 4,
        Change { changes, version } = 5, Renew { cluster, id, directory_ids, last } = 6, About = 7,
        Piece { cluster, id, index_min } = 8, Join(newcomer) = 9,
    }
    Failure as "failure" {
        Refused(text) = 0, NotNow(text) = 1, Unknown(text) = 2, SessionExpired = 3, NoReply(text) = 4, TooOld(version) = 5,
    }
}
