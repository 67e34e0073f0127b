//! The messages with which a replica finds its cluster. They are defined here because they share
//! the envelope and the codec. The protocol is in the `join` directory of `littleraft`.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;

use minicbor::{Decode, Encode};

use crate::{Member, ReplicaId, SnapshotMeta};

/// A request to be admitted to a cluster. If the envelope names a cluster, no other may admit the
/// sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct JoinRequest {
    /// The sender's address.
    #[n(0)]
    pub address: String,
    /// Whether the sender is a witness.
    #[n(1)]
    pub witness: bool,
    /// The hash of its token, or `None` if it joins without one.
    #[n(2)]
    pub token_hash: Option<u64>,
    /// Whether its replica id may be added if the cluster does not list it.
    #[n(3)]
    pub may_add: bool,
    /// The initial members that it was given, which an idle recipient adopts.
    #[n(4)]
    pub initial_members: Vec<Member>,
}

/// The reply to a [`JoinRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct JoinReply {
    /// The address from the request.
    #[n(0)]
    pub address: String,
    /// The process that sent the request.
    #[n(1)]
    pub process: u64,
    /// The result.
    #[n(2)]
    pub outcome: JoinOutcome,
}

/// The result of a [`JoinRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum JoinOutcome {
    /// The membership at this committed position lists the requester's data directory.
    #[n(0)]
    Accepted(#[n(0)] SnapshotMeta),
    /// The sender has no cluster either.
    #[n(1)]
    NoCluster {
        /// The hash of its token and initial members, if it is ready to bootstrap a cluster.
        #[n(0)]
        settings_hash: Option<u64>,
        /// Identifies the backup or import that it expects the cluster to start with.
        #[n(1)]
        initial_state: Option<u64>,
        /// The state machine version of its binary.
        #[n(2)]
        state_machine_version: Option<u32>,
        /// The highest release of the library that it lets the new cluster require.
        #[n(3)]
        release: Option<(u32, u32)>,
    },
    /// The requester is not a member yet.
    #[n(2)]
    Rejected(#[n(0)] JoinRejection),
}

/// The reason why a peer has not admitted a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
#[non_exhaustive]
pub enum JoinRejection {
    /// The cluster has a different token.
    #[n(0)]
    Token,
    /// The cluster does not list the replica id.
    #[n(1)]
    NotListed,
    /// The cluster lists this other replica id at the replica's address.
    #[n(2)]
    AddressOf(#[n(0)] ReplicaId),
    /// The cluster lists the replica id at this other address.
    #[n(3)]
    OtherAddress(#[n(0)] String),
    /// The cluster lists the replica as a witness and it is not one, or vice versa.
    #[n(4)]
    Witness,
    /// A process with the same replica id still responds.
    #[n(5)]
    StillActive,
    /// The peer and the replica's data belong to different clusters.
    #[n(6)]
    OtherCluster,
    /// The peer has no leader.
    #[n(7)]
    NoLeader,
    /// The peer has lost part of its data, and is waiting for a leader itself.
    #[n(8)]
    Repairing,
    /// The peer has no cluster, and has different settings for a new one.
    #[n(9)]
    OtherSettings,
    /// The peer has no cluster, and must not bootstrap one.
    #[n(10)]
    NotReady,
    /// The leader has not committed the addition yet.
    #[n(11)]
    InProgress,
    /// The only member has a wildcard address.
    #[n(12)]
    WildcardAddress,
    /// The settings of the only member would bootstrap a second cluster after a loss of its volume.
    #[n(13)]
    SoleFounder,
}

impl JoinRejection {
    /// Returns whether a leader has found that the settings or the membership must change.
    pub fn is_permanent(&self) -> bool {
        use JoinRejection::{
            AddressOf, NotListed, OtherAddress, SoleFounder, Token, WildcardAddress, Witness,
        };
        matches!(
            self,
            Token
                | NotListed
                | AddressOf(_)
                | OtherAddress(_)
                | Witness
                | WildcardAddress
                | SoleFounder
        )
    }
}

impl core::error::Error for JoinRejection {}

impl fmt::Display for JoinRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Token => {
                "the cluster has a different token; check the addresses, and set its \
                 `Config::token`"
            }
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
                "it belongs to another cluster; stop it if that cluster was abandoned, and move \
                 this replica's data aside only if that cluster has the data that you need"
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
            Self::SoleFounder => {
                "the only member lists just itself in `members`, so it could bootstrap a second \
                 cluster after losing its volume; restart it with the full list, with `join`, or \
                 with `idle`, for which `initialize` creates a new cluster"
            }
            Self::WildcardAddress => "it has a wildcard address; restart it with a reachable one",
        })
    }
}

impl JoinRequest {
    pub(crate) fn bytes(&self) -> usize {
        self.address.len() + self.initial_members.iter().map(Member::bytes).sum::<usize>()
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

/// Returns whether `address` is a wildcard such as `0.0.0.0:7001`, which no peer can connect to.
pub fn is_wildcard(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
}
