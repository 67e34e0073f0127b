//! The messages with which a replica finds its cluster. They are defined here because they share
//! the envelope and the codec. The protocol is in the `join` directory of `littleraft-node`.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::{Member, ReplicaId, SnapshotMeta, codec_enum, codec_struct};

/// A request to be admitted to a cluster. If the envelope names a cluster, no other may admit the
/// sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct JoinRequest {
    /// The sender's address.
    pub address: String,
    /// Whether the sender is a witness.
    pub witness: bool,
    /// The hash of its token, or `None` if it joins without one.
    pub token_hash: Option<u64>,
    /// Whether its replica id may be added if the cluster does not list it.
    pub may_add: bool,
    /// The initial members that it was given, which an idle recipient adopts.
    pub initial_members: Vec<Member>,
}

/// The reply to a [`JoinRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct JoinReply {
    /// The address from the request.
    pub address: String,
    /// The process that sent the request.
    pub process: u64,
    /// The result.
    pub outcome: JoinOutcome,
}

/// The result of a [`JoinRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum JoinOutcome {
    /// The membership at this committed position lists the requester's data directory.
    Accepted(SnapshotMeta),
    /// The sender has no cluster either.
    NoCluster {
        /// The hash of its token and initial members, if it is ready to bootstrap a cluster.
        settings_hash: Option<u64>,
        /// Identifies the backup or import that it expects the cluster to start with.
        initial_state: Option<u64>,
    },
    /// The requester is not a member yet.
    Rejected(JoinRejection),
}

/// The reason why a peer has not admitted a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JoinRejection {
    /// The cluster has a different token.
    Token,
    /// The cluster does not list the replica id.
    NotListed,
    /// The cluster lists this other replica id at the replica's address.
    AddressOf(ReplicaId),
    /// The cluster lists the replica id at this other address.
    OtherAddress(String),
    /// The cluster lists the replica as a witness and it is not one, or vice versa.
    Witness,
    /// A process with the same replica id still responds.
    StillActive,
    /// The peer belongs to another cluster than the replica's data.
    OtherCluster,
    /// The peer has no leader.
    NoLeader,
    /// The peer has lost part of its data, and is waiting for a leader itself.
    Repairing,
    /// The peer has no cluster, and has different settings for a new one.
    OtherSettings,
    /// The peer has no cluster, and must not bootstrap one.
    NotReady,
    /// The leader has not committed the addition yet.
    InProgress,
}

impl JoinRejection {
    /// Returns whether a leader has found that the settings or the membership must change.
    pub fn is_permanent(&self) -> bool {
        use JoinRejection::{AddressOf, NotListed, OtherAddress, Token, Witness};
        matches!(
            self,
            Token | NotListed | AddressOf(_) | OtherAddress(_) | Witness
        )
    }
}

impl fmt::Display for JoinRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Token => "the cluster has a different token; check the addresses and the token",
            Self::NotListed => {
                "the cluster does not list this replica id; add it, or start it with `join`"
            }
            Self::AddressOf(id) => {
                return write!(
                    f,
                    "the cluster lists replica {id} at this address; use that id, or replace that \
                     member"
                );
            }
            Self::OtherAddress(address) => {
                return write!(
                    f,
                    "the cluster lists this replica id at {address}; use that address or another \
                     id, or change the member's address"
                );
            }
            Self::Witness => {
                "the member was added as a witness and started as a full replica, or vice versa"
            }
            Self::StillActive => "another process with this replica id still responds",
            Self::OtherCluster => {
                "it belongs to another cluster than this replica's data; stop it if that cluster \
                 was abandoned, and otherwise move this replica's data aside"
            }
            Self::NoLeader | Self::Repairing => {
                let state = match self {
                    Self::NoLeader => "has no leader",
                    _ => "has lost data too",
                };
                return write!(
                    f,
                    "it {state}; if the other members can never form a majority again, run \
                     `recover` on a healthy member, or restore a backup"
                );
            }
            Self::OtherSettings => {
                "it has different settings; compare the initial members, the witnesses, the token, \
                 and the backup or import on both sides"
            }
            Self::NotReady => "it is not ready to bootstrap a cluster; see its log",
            Self::InProgress => "the leader has not committed the addition yet",
        })
    }
}

impl JoinRequest {
    pub(crate) fn bytes(&self) -> usize {
        self.address.len()
            + self
                .initial_members
                .iter()
                .map(Member::bytes)
                .sum::<usize>()
    }
}

impl JoinReply {
    pub(crate) fn bytes(&self) -> usize {
        self.address.len()
            + match &self.outcome {
                JoinOutcome::Accepted(committed) => committed.bytes(),
                JoinOutcome::Rejected(JoinRejection::OtherAddress(address)) => address.len(),
                _ => 0,
            }
    }
}

codec_struct! {
    JoinRequest { address, witness, token_hash, may_add, initial_members }
    JoinReply { address, process, outcome }
}

codec_enum! {
    JoinOutcome as "join outcome" {
        Accepted(committed) = 0, NoCluster { settings_hash, initial_state } = 1, Rejected(reason) = 2,
    }
    JoinRejection as "join rejection" {
        Token = 0, NotListed = 1, AddressOf(id) = 2, OtherAddress(address) = 3, Witness = 4, StillActive = 5,
        OtherCluster = 6, NoLeader = 7, Repairing = 8, OtherSettings = 9, NotReady = 10, InProgress = 11,
    }
}
