//! The error types for membership changes.

use littleraft_core::{self as core, ReplicaId};
use thiserror::Error;

use super::{Failure, RequestError, Unavailable, list};

/// An error returned by a membership change.
///
/// Unless the error is [`NotCaughtUp`](Self::NotCaughtUp), [`Superseded`](Self::Superseded) or
/// [`Unknown`](Self::Unknown), the change has not taken effect and never will.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MembersError {
    /// The replica cannot change the membership now.
    #[error("nothing was changed, because {0}")]
    Unavailable(Unavailable),
    /// The change is empty, has an invalid id, address or metadata, makes the membership too large
    /// for a message, or adds a member to a replica that
    /// [must not grow](crate::config::Config::allow_growth_from_one).
    #[error("nothing was changed, because {0}")]
    Invalid(String),
    /// The membership version differs from the expected one.
    #[error(
        "membership version mismatch (expected {expected}, found {found}), so nothing was changed; \
         reload the membership and retry"
    )]
    #[non_exhaustive]
    VersionMismatch {
        /// The version that was expected.
        expected: u64,
        /// The version at the time the leader received the request.
        found: u64,
    },
    /// The leader rejected the change.
    #[error("{0}; nothing was changed")]
    Rejected(ChangeError),
    /// An upgrade cannot be [finished](crate::Replica::finish_upgrade), because of these members.
    #[error(
        "cannot finish the upgrade, because {}; nothing was changed; upgrade or remove these \
         members, and retry",
        describe_obstacles(.older, .unreachable)
    )]
    #[non_exhaustive]
    NotUpgraded {
        /// The highest version of any member.
        version: u32,
        /// The members that have a lower one, or an older release of Little Raft.
        older: Vec<ReplicaId>,
        /// The members that do not respond.
        unreachable: Vec<ReplicaId>,
    },
    /// The new members were added, but did not catch up before the timeout. They will become voters
    /// once they have caught up. Until then, the members that they are replacing, if any, remain
    /// voters.
    #[error(
        "{} joined, but did not catch up in time ({why}); a new member becomes a voter once it has \
         caught up; remove any member that cannot catch up",
        list(.members)
    )]
    #[non_exhaustive]
    NotCaughtUp {
        /// The new members.
        members: Vec<ReplicaId>,
        /// The leader's reason for not promoting them.
        why: ChangeError,
    },
    /// The new members were added, but another change removed or demoted them before they became
    /// voters.
    #[error("{} joined, but was removed or demoted by another change before becoming a voter; \
         check the membership", list(.members))]
    #[non_exhaustive]
    Superseded {
        /// The new members.
        members: Vec<ReplicaId>,
    },
    /// The change may have taken effect, or may take effect later. This error occurs if the request
    /// timed out, if the replica stopped, or if the replica received a snapshot instead of the log
    /// entries that would have shown the outcome.
    #[error("the outcome is unknown: check the membership before you retry")]
    Unknown,
}

fn describe_obstacles(older: &[ReplicaId], unreachable: &[ReplicaId]) -> String {
    let older = older.iter().map(|id| format!("replica {id} has an older binary"));
    let unreachable = unreachable.iter().map(|id| format!("replica {id} does not respond"));
    older.chain(unreachable).collect::<Vec<_>>().join(", ")
}

impl RequestError for MembersError {
    fn from_failure(failure: Failure) -> Self {
        match failure {
            Failure::Unavailable(cause) => cause.into(),
            Failure::Unknown(_) => Self::Unknown,
        }
    }
}

impl From<Unavailable> for MembersError {
    fn from(cause: Unavailable) -> Self {
        Self::Unavailable(cause)
    }
}

/// The reason why a leader has rejected a membership change.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(transparent)]
pub struct ChangeError(pub(crate) core::ChangeError);

/// The category of a [`ChangeError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangeErrorKind {
    /// No member has the id.
    MemberNotFound,
    /// A member with the id already exists.
    AlreadyMember,
    /// Another member has the address.
    AddressInUse,
    /// No voter that is eligible to lead would remain.
    NoVoters,
    /// A new voter has not caught up, or is unreachable.
    Lagging,
    /// Too few of the new voters are reachable and able to write.
    NoQuorum,
    /// The new voters include witnesses, and too few full replicas have caught up.
    NoEligibleLeader,
    /// The new voters have not confirmed in time that they can write. A retry may succeed.
    Unconfirmed,
    /// Any other reason. A later release may give it a category, so match it with `_`.
    Other,
}

impl ChangeError {
    /// Returns the category. The message has the details.
    pub fn kind(&self) -> ChangeErrorKind {
        match self.0 {
            core::ChangeError::MemberNotFound(_) => ChangeErrorKind::MemberNotFound,
            core::ChangeError::AlreadyMember(_) => ChangeErrorKind::AlreadyMember,
            core::ChangeError::AddressInUse(..) => ChangeErrorKind::AddressInUse,
            core::ChangeError::NoVoters => ChangeErrorKind::NoVoters,
            core::ChangeError::Lagging(..) => ChangeErrorKind::Lagging,
            core::ChangeError::NoQuorum(_) => ChangeErrorKind::NoQuorum,
            core::ChangeError::NoEligibleLeader => ChangeErrorKind::NoEligibleLeader,
            core::ChangeError::Unconfirmed => ChangeErrorKind::Unconfirmed,
            _ => ChangeErrorKind::Other,
        }
    }
}
