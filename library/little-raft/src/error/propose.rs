//! How a proposal can fail.

use little_raft_core::{Conditions, Refusal};
use thiserror::Error;

use super::{Bound, Refused};
use crate::pending::Abandoned;

/// How a proposal ended, if it was not applied here. All but [`Unknown`](Self::Unknown) are definite: the command
/// was not applied by this attempt and never will be (rule 9). They say nothing of attempts before it: see
/// [`Session`](crate::Session) for how to try again.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// No leader was found within the proposal's time. Nothing was proposed; try again when a majority is up.
    #[error("no leader was found in time; nothing was proposed, try again once a majority is up")]
    NoLeader,
    /// No leader was found in time, and others refuse this replica. Nothing was proposed.
    #[error("no leader was found in time, and {0}; nothing was proposed")]
    Refused(Refused),
    /// Too much is waiting. Nothing was proposed; try again later.
    #[error("at most {0} may wait, and more would; nothing was proposed, try again later")]
    Busy(Bound),
    /// The leader's disk is full. Nothing was proposed; make room, or try again after another replica leads.
    #[error("the leader's disk is full; nothing was proposed, make room on it")]
    DiskFull,
    /// The command does not fit into a message.
    #[error("the command has {bytes} bytes, at most {bytes_max} are allowed; nothing was proposed")]
    TooLarge {
        /// The command's size.
        bytes: usize,
        /// The largest size allowed.
        bytes_max: usize,
    },
    /// One of its conditions did not hold when it reached the leader. Nothing was proposed.
    #[error("{0}; nothing was proposed, look at the state again")]
    ConditionFailed(FailedCondition),
    /// Another leader's entry was committed in its place. Propose it again.
    #[error(
        "a new leader replaced it before it was committed; it was not applied, propose it again"
    )]
    NotApplied,
    /// The group does not know this session, or has forgotten it because others were used since. This attempt was not
    /// applied; whether an earlier one was can't be told any more.
    #[error(
        "session {session} has expired or was never registered; this attempt was not applied, register another"
    )]
    SessionExpired {
        /// The session.
        session: u64,
    },
    /// The client has said that it knows the outcome, or the session has had too many open commands since: the response
    /// is not kept any more. This attempt was not applied; an earlier one may have been.
    #[error(
        "command {number} of the session is settled, its response is not kept any more; this attempt was not applied"
    )]
    Settled {
        /// The command's number.
        number: u64,
    },
    /// Another command was proposed under this number before. This one was not applied.
    #[error(
        "number {number} of the session stands for another command; this one was not applied, give it its own"
    )]
    NumberTaken {
        /// The number.
        number: u64,
    },
    /// The state machines failed at this command, and an operator has [skipped](crate::skip) it. No attempt at it was applied.
    #[error(
        "the replicas failed at this command, and it was skipped; it was not applied, don't propose it again"
    )]
    Skipped,
    /// The state machine does not say how to keep responses. Nothing was proposed.
    #[error(
        "the state machine has no `response_codec`, so that retries could not be answered; nothing was proposed"
    )]
    NoSessions,
    /// The replica has stopped. Nothing was proposed.
    #[error("the replica has stopped; nothing was proposed, its status says why")]
    Stopped,
    /// It may have been applied, or may yet be: the replica stopped, lost touch with the leader, or was overtaken by
    /// a snapshot before it learned the outcome. Look at the state before proposing it again.
    #[error("the outcome is unknown: it may have been applied, or may yet be")]
    Unknown,
}

impl ProposeError {
    /// Whether the command may have been applied in spite of the error.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown)
    }

    /// The error for a replica without a leader.
    pub(crate) fn no_leader(refused: Option<&Refused>) -> Self {
        refused.cloned().map_or(Self::NoLeader, Self::Refused)
    }

    /// The error for a leader's refusal of a proposal under the conditions `wanted`; `bytes_max` is the limit on uncommitted
    /// bytes.
    pub(crate) fn refused(refusal: Refusal, wanted: Conditions, bytes_max: usize) -> Self {
        match refusal {
            Refusal::NoLeader | Refusal::Transferring => Self::NoLeader,
            Refusal::DiskFull => Self::DiskFull,
            Refusal::Busy => Self::Busy(Bound::Bytes(bytes_max)),
            Refusal::Condition(today) => Self::ConditionFailed(FailedCondition::of(wanted, today)),
            // A refusal that this version does not know promises nothing.
            _ => Self::Unknown,
        }
    }
}

impl Abandoned for ProposeError {
    fn abandoned() -> Self {
        Self::Unknown
    }
}

/// The one of a proposal's [`Conditions`] that did not hold at the leader, and the leader's value instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FailedCondition {
    /// It leads another term.
    #[error("the leader's term is {today}, not {wanted}")]
    LeaderTerm {
        /// The term that was asked for.
        wanted: u64,
        /// The leader's.
        today: u64,
    },
    /// The members have changed.
    #[error("the membership is at version {today}, not {wanted}")]
    MembersVersion {
        /// The version that was asked for.
        wanted: u64,
        /// The newest.
        today: u64,
    },
    /// The log is longer than it may be.
    #[error("the next index is {today}, and {wanted} was the last allowed")]
    IndexMax {
        /// The greatest index allowed.
        wanted: u64,
        /// The one that the command would have had.
        today: u64,
    },
}

impl FailedCondition {
    /// The first condition in `wanted` that differs from `today`, the conditions that would have held.
    fn of(wanted: Conditions, today: Conditions) -> Self {
        let differ = |wanted: Option<u64>, today: Option<u64>| {
            wanted.zip(today).filter(|(wanted, today)| wanted != today)
        };
        if let Some((wanted, today)) = differ(wanted.leader_term, today.leader_term) {
            Self::LeaderTerm { wanted, today }
        } else if let Some((wanted, today)) = differ(wanted.members_version, today.members_version)
        {
            Self::MembersVersion { wanted, today }
        } else {
            Self::IndexMax {
                wanted: wanted.index_max.unwrap_or_default(),
                today: today.index_max.unwrap_or_default(),
            }
        }
    }
}
