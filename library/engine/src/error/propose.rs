//! How a proposal can fail.

use thiserror::Error;

use super::Refused;
use crate::pending::Abandoned;

/// How a proposal ended, if it was not applied here. All but [`Unknown`](Self::Unknown) are definite: the command
/// was not applied by this call and never will be (safety rule 9). They say nothing of earlier calls: see
/// [`Session`](crate::session::Session) for how to try again.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// No leader took the command within its time: there was none, or it was handing over, or the outcome of earlier commands was open. It
    /// was not applied; try again when a majority is up.
    #[error("no leader was found in time; nothing was proposed, try again once a majority is up")]
    NoLeader,
    /// No leader was found in time, and others refuse this replica. Nothing was proposed.
    #[error("no leader was found in time, and {0}; nothing was proposed")]
    Refused(Refused),
    /// The replica is overloaded. Nothing was proposed; retry with backoff.
    ///
    /// Either too many proposals are uncommitted, or this replica's state machine has a backlog
    /// that might outlast the proposal's timeout. Under sustained overload, the backlog is limited
    /// to about half of the timeout.
    #[error("the replica is overloaded; nothing was proposed, try again later")]
    Busy,
    /// The leader's disk is full, and no other replica can take over. Nothing was proposed; make room.
    #[error("the leader's disk is full; nothing was proposed, make room on it")]
    DiskFull,
    /// The command cannot be encoded, or its encoding cannot be decoded again. Nothing was proposed.
    #[error("the command does not survive encoding and decoding: {0}; nothing was proposed")]
    InvalidCommand(std::sync::Arc<str>),
    /// The command's [`min_version`](crate::StateMachine::min_version) is not in effect yet.
    /// Nothing was proposed. `Status::upgrade_blockers` lists the members to upgrade or start.
    #[error(
        "the command needs version {min_version}, but the cluster is at version {cluster_version}; \
         nothing was proposed, upgrade all members first"
    )]
    UpgradeRequired {
        /// The version that the command needs.
        min_version: u32,
        /// The version that is in effect.
        cluster_version: u32,
    },
    /// The command does not fit into a message.
    #[error("the command has {bytes} bytes, at most {bytes_max} are allowed; nothing was proposed")]
    TooLarge {
        /// The command's size.
        bytes: usize,
        /// The largest size allowed.
        bytes_max: usize,
    },
    /// It was proposed [for one term](crate::proposal::ProposeOptions::in_term), and the leader has another. It was not applied.
    #[error(
        "the leader's term is {current}, not {wanted}; the command was not applied, look at the state again"
    )]
    OtherTerm {
        /// The term that was asked for.
        wanted: u64,
        /// The leader's.
        current: u64,
    },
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
    /// An earlier attempt with this number had other bytes, so this attempt was not applied. A
    /// retry must encode identically, which a rebuilt `HashMap` does not.
    #[error(
        "number {number} of the session stands for another command; this one was not applied, give it its own"
    )]
    NumberTaken {
        /// The number.
        number: u64,
    },
    /// The state machines failed at this command, and an operator has skipped it. No attempt at it was applied.
    #[error(
        "the replicas failed at this command, and it was skipped; it was not applied, don't propose it again"
    )]
    Skipped,
    /// The state machine does not say how to keep responses. Nothing was proposed.
    #[error(
        "the state machine has no `RESPONSE_ENCODING`, so that retries could not be answered; nothing was proposed"
    )]
    NoSessions,
    /// The replica has stopped. Nothing was proposed.
    #[error("the replica has stopped; nothing was proposed, its status says why")]
    Stopped,
    /// The replica is repairing corrupt data. Nothing was proposed.
    #[error("the replica is repairing corrupt data; nothing was proposed, try another replica")]
    Repairing,
    /// It may have been applied, or may yet be. Look at the state before proposing it again. The loss of a leader is no cause for
    /// this: the replica then finds the outcome in the log.
    #[error(
        "the outcome is unknown, because {0}: the command may have been applied, or may yet be"
    )]
    Unknown(UnknownCause),
}

/// Why a replica can't tell the outcome of a proposal (rule 9).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownCause {
    /// The proposal timed out after it was sent to a leader.
    TimeLimit,
    /// The replica lagged, and received a snapshot instead of the entries that show the outcome.
    Snapshot,
    /// The replica that took the proposal has stopped.
    Stopped,
}

impl std::fmt::Display for UnknownCause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::TimeLimit => "its time is over",
            Self::Snapshot => "a snapshot took the place of the entries",
            Self::Stopped => "the replica has stopped",
        })
    }
}

impl ProposeError {
    /// Whether the command may have been applied in spite of the error.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }

    /// The error for a replica without a leader.
    pub(crate) fn no_leader(refused: Option<&Refused>) -> Self {
        refused.cloned().map_or(Self::NoLeader, Self::Refused)
    }
}

impl Abandoned for ProposeError {
    fn abandoned() -> Self {
        Self::Unknown(UnknownCause::Stopped)
    }
}
