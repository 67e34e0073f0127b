//! The reasons why a replica has not entered a cluster yet.

use std::path::PathBuf;

use littleraft_core::ReplicaId;
use littleraft_core::join::JoinRejection;
use thiserror::Error;

use super::list;
use super::start::StartError;

/// The reason why a replica has not entered a cluster yet. It keeps its data and retries.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The replica is idle.
    #[error("waiting to be initialized, or to be added to a cluster")]
    Idle,
    /// No peer has replied at these addresses.
    #[error(
        "no member has replied at {}; check that one is running, that it can reach this \
         replica, and that it has the same TLS settings",
        .0.join(", ")
    )]
    NoReply(Vec<String>),
    /// This peer has not entered a cluster either.
    #[error("replica {0} has no cluster yet; see its log")]
    NoCluster(ReplicaId),
    /// A peer has not admitted the replica.
    #[error("replica {by} has not admitted this replica: {reason}")]
    Rejected {
        /// The peer.
        by: ReplicaId,
        /// Its reason.
        reason: JoinRejection,
    },
    /// A bootstrap needs these initial members.
    #[error("a new cluster needs all initial members; waiting for {}", list(.0))]
    MissingMembers(Vec<ReplicaId>),
    /// A restore needs these initial members.
    #[error(
        "a restored cluster needs all initial members; waiting for {}; if a host is lost, restore \
         again into empty data directories, with a list of members that omits it",
        list(.0)
    )]
    IncompleteRestore(Vec<ReplicaId>),
    /// The member file lists these members, which may have the data of an existing cluster.
    #[error(
        "this host was a member of a cluster, whose data may be on {}; start those members, use \
         `join` if the settings name none of them, or delete {} to bootstrap a new, empty cluster",
        list(.0), .1.display()
    )]
    FormerMembers(Vec<ReplicaId>, PathBuf),
    /// A member of a cluster that was bootstrapped with the same settings runs at this address.
    #[error(
        "a cluster with the same settings is running at {0}; unless this replica imports a state, \
         it rejoins once that cluster has a leader; if its majority is lost, run `recover` on a \
         healthy member, or stop that host to bootstrap a new cluster"
    )]
    ExistingCluster(String),
    /// A sole initial member waits for a ping, in case its cluster has grown.
    #[error("waiting briefly for members of an existing cluster")]
    SoleMember,
    /// The state machine has data but no log, which is never the initial state of a new cluster.
    #[error("{}", StartError::StateWithoutLog)]
    StateWithoutLog,
    /// The state machine has data from outside the cluster, and this replica cannot import it.
    #[error("{}", StartError::ExistingState)]
    ExistingState,
    /// A repair waits for the end of the backoff after the previous one.
    #[error("the previous repair was less than a minute ago")]
    Backoff,
}
