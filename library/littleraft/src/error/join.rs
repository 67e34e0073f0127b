//! The reasons why a replica has not entered a cluster yet.

use std::path::PathBuf;
use std::sync::Arc;

use littleraft_core::ReplicaId;
use littleraft_core::join::JoinRejection;
use thiserror::Error;

use super::fatal::FatalCause;
use super::list;
use super::start::StartError;

/// The reason why a replica has not entered a cluster yet. It keeps its data and retries.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(transparent)]
pub struct JoinError(Arc<JoinCause>);

/// The category of a [`JoinError`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinErrorKind {
    /// The replica is [idle](crate::Builder::idle).
    Idle,
    /// A bootstrap needs these initial members.
    MissingMembers(Vec<ReplicaId>),
    /// A restored cluster needs these initial members.
    IncompleteRestore(Vec<ReplicaId>),
    /// The cluster has another [token](crate::config::Config::token).
    OtherToken,
    /// The cluster does not list the replica's id.
    NotListed,
    /// The cluster lists this other id at the replica's address.
    OtherId(ReplicaId),
    /// The cluster lists the replica's id at this other address.
    OtherAddress(String),
    /// The cluster lists the replica as a witness and it is not one, or vice versa.
    OtherRole,
    /// Any other reason. A later release may give it a category, so match it with `_`.
    Other,
}

impl JoinError {
    /// Returns the category. The message has the details.
    pub fn kind(&self) -> JoinErrorKind {
        match &*self.0 {
            JoinCause::Idle => JoinErrorKind::Idle,
            JoinCause::MissingMembers(ids) => JoinErrorKind::MissingMembers(ids.clone()),
            JoinCause::IncompleteRestore(ids) => JoinErrorKind::IncompleteRestore(ids.clone()),
            JoinCause::Rejected { reason, .. } => match reason {
                JoinRejection::Token => JoinErrorKind::OtherToken,
                JoinRejection::NotListed => JoinErrorKind::NotListed,
                JoinRejection::AddressOf(id) => JoinErrorKind::OtherId(*id),
                JoinRejection::OtherAddress(other) => JoinErrorKind::OtherAddress(other.clone()),
                JoinRejection::Witness => JoinErrorKind::OtherRole,
                _ => JoinErrorKind::Other,
            },
            _ => JoinErrorKind::Other,
        }
    }

    /// Returns the exact cause, for our own tests.
    #[doc(hidden)]
    pub fn join_cause(&self) -> &JoinCause {
        &self.0
    }

    /// Returns the message for a replica that has stopped retrying.
    pub(super) fn as_final(&self) -> String {
        match &*self.0 {
            JoinCause::Rejected { by, reason: JoinRejection::NotListed } => format!(
                "replica {by} rejected the join request: the cluster admits only members that it \
                 lists; run `member add` for this replica, and start it again"
            ),
            JoinCause::Rejected { by, reason } => {
                format!("replica {by} rejected the join request: {reason}")
            }
            other => other.to_string(),
        }
    }
}

#[doc(hidden)]
impl From<JoinCause> for JoinError {
    fn from(cause: JoinCause) -> Self {
        Self(Arc::new(cause))
    }
}

/// The cause of a [`JoinError`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum JoinCause {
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
    /// This initial member of a restore is already a member of a cluster without a leader.
    #[error(
        "this replica was restored, but replica {0} already has a cluster, which has no leader; if \
         that is from an earlier restore, stop replica {0}, move its data aside, and restore the \
         backup there too, which discards all writes since that restore"
    )]
    EarlierRestore(ReplicaId),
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
    /// A cluster that has a leader and lists this restored replica has a member at this address.
    #[error(
        "this replica was restored, but the cluster that it replaces is still working, and has a \
         member at {0}; stop all replicas of that cluster, and move their data aside"
    )]
    Predecessor(String),
    /// A sole initial member or a restored one waits for the pings of an existing cluster.
    #[error("waiting briefly for members of an existing cluster")]
    AwaitingPings,
    /// The state machine has data but no log, which is never the initial state of a new cluster.
    #[error("{}", StartError::StateWithoutLog)]
    StateWithoutLog,
    /// The state machine has data from outside the cluster, and this replica cannot import it.
    #[error("{}", FatalCause::ExistingState)]
    ExistingState,
    /// A repair waits for the end of the backoff after the previous one.
    #[error("the previous repair was less than a minute ago")]
    Backoff,
}
