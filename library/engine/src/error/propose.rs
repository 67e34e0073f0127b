//! The error type for proposals.

use thiserror::Error;

use super::Rejected;
use crate::pending::Abandoned;

/// An error returned by a proposal.
///
/// Unless the error is [`Unknown`](Self::Unknown), this attempt was not applied and never will be.
/// An earlier attempt at the same command may have been applied; see
/// [`Session`](crate::session::Session) for how to retry safely.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// No leader accepted the command before the timeout: there was no leader, a leadership
    /// transfer was in progress, or the outcome of earlier commands was still undecided. The
    /// command was not applied; retry when a majority is up.
    #[error("no leader was found in time; nothing was proposed; retry when a majority is up")]
    NoLeader,
    /// No leader was found before the timeout, and a peer rejected this replica or its connection.
    /// Nothing was proposed.
    #[error("no leader was found in time, and {0}; nothing was proposed")]
    Rejected(Rejected),
    /// The replica is overloaded. Nothing was proposed; retry with backoff.
    ///
    /// Either too many proposals are uncommitted, or this replica's state machine has such a large
    /// backlog that the proposal might time out. Under sustained overload, the backlog is limited
    /// to the entries that can be applied in about half of the timeout.
    #[error("the replica is overloaded; nothing was proposed; try again later")]
    Busy,
    /// The leader's disk is full, and no other replica can take over. Nothing was proposed.
    #[error("the leader's disk is full; nothing was proposed; free up disk space on the leader")]
    DiskFull,
    /// An error has paused the leader's state machine, and no other replica can take over.
    #[error("the leader cannot apply entries; nothing was proposed; see the leader's status")]
    ApplyPaused,
    /// The command cannot be encoded, or the encoded command cannot be decoded. Nothing was
    /// proposed.
    #[error("the command could not be encoded and decoded: {0}; nothing was proposed")]
    InvalidCommand(std::sync::Arc<str>),
    /// The command does not fit into a message.
    #[error("the command is too large ({bytes} bytes, limit: {max_bytes}); nothing was proposed")]
    TooLarge {
        /// The size of the command in bytes.
        bytes: usize,
        /// The maximum size in bytes.
        max_bytes: usize,
    },
    /// The command was [restricted to one term](crate::proposal::ProposeOptions::in_term), and the
    /// leader is in a different term. It was not applied.
    #[error(
        "the leader's term is {current}, not {wanted}; the command was not applied; read the \
         state again"
    )]
    TermMismatch {
        /// The requested term.
        wanted: u64,
        /// The leader's current term.
        current: u64,
    },
    /// The session was never registered, or was evicted to make room for more recently used
    /// sessions. This attempt was not applied, and the outcome of earlier attempts can no longer be
    /// determined.
    #[error(
        "session {session} has expired or was never registered; this attempt was not applied, but \
         an earlier one may have been; check the state before retrying in a new session"
    )]
    SessionExpired {
        /// The session id.
        session: u64,
    },
    /// The cached response has been discarded, either because the client acknowledged it or because
    /// the session later exceeded its limit of pending commands. This attempt was not applied, but
    /// an earlier attempt may have been.
    #[error(
        "the response to command {number} of the session is no longer cached; this attempt was \
         not applied, but an earlier one may have been"
    )]
    ResponseDiscarded {
        /// The command's sequence number.
        number: u64,
    },
    /// An earlier attempt used this sequence number for a command with a different encoding, so
    /// this attempt was not applied. A retry must encode to the same bytes. For example, a rebuilt
    /// `HashMap` may encode its entries in a different order.
    #[error(
        "a command with sequence number {number} was already applied, but had a different \
         encoding; this attempt was not applied; if it is a retry, do not propose it again"
    )]
    SequenceReused {
        /// The command's sequence number.
        number: u64,
    },
    /// The state machine has no response encoding, which sessions require. Nothing was proposed.
    #[error(
        "sessions require the state machine to define `RESPONSE_ENCODING`; nothing was proposed"
    )]
    NoSessions,
    /// The replica has stopped. Nothing was proposed.
    #[error(
        "the replica has stopped; nothing was proposed; see the replica's status for the reason"
    )]
    Stopped,
    /// The replica is recovering lost or corrupt data. Nothing was proposed.
    #[error("the replica is being repaired; nothing was proposed; try another replica")]
    Repairing,
    /// The command may have been applied, or may be applied later. Check the state before proposing
    /// the command again.
    ///
    /// A leader failure alone does not cause this error, because the replica can determine the
    /// outcome from the log once a new leader is elected.
    #[error(
        "the outcome is unknown, because {0}: the command may have been applied, or may be \
         applied later"
    )]
    Unknown(UnknownCause),
}

/// The reason why a replica cannot determine the outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownCause {
    /// The proposal timed out after it was sent to a leader.
    Timeout,
    /// The replica was lagging, and received a snapshot instead of the log entries from which it
    /// could determine the outcome.
    Snapshot,
    /// The replica that received the proposal has stopped.
    Stopped,
}

impl std::fmt::Display for UnknownCause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Timeout => "the proposal timed out",
            Self::Snapshot => {
                "this replica received a snapshot instead of the log entries that show the outcome"
            }
            Self::Stopped => "the replica has stopped",
        })
    }
}

impl ProposeError {
    /// Returns `true` if the command may have been applied despite the error.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }

    /// Returns the error for a replica that has no leader.
    pub(crate) fn no_leader(rejected: Option<&Rejected>) -> Self {
        rejected.cloned().map_or(Self::NoLeader, Self::Rejected)
    }
}

impl Abandoned for ProposeError {
    fn abandoned() -> Self {
        Self::Unknown(UnknownCause::Stopped)
    }
}
