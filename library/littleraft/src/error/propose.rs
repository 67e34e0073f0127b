//! The error type for proposals.

use thiserror::Error;

use super::{Failure, RequestError, Unavailable};

/// An error returned by a proposal.
///
/// Unless the error is [`Unknown`](Self::Unknown), this attempt was not applied and never will be.
/// An earlier attempt at the same command may have been applied; see
/// [`Session`](crate::request::Session) for how to retry safely.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// The replica cannot propose the command now.
    #[error("nothing was proposed, because {0}")]
    Unavailable(Unavailable),
    /// The command cannot be encoded and decoded, requires a higher version than its own state
    /// machine has, or uses a session although the state machine has no response encoding. A retry
    /// fails in the same way.
    #[error("{0}; nothing was proposed")]
    Invalid(String),
    /// The command does not fit into a message.
    #[error("the command is too large ({bytes} bytes, limit: {max_bytes}); nothing was proposed")]
    #[non_exhaustive]
    TooLarge {
        /// The size of the command in bytes.
        bytes: usize,
        /// The maximum size in bytes.
        max_bytes: usize,
    },
    /// The command [requires](crate::StateMachine::required_version) a higher version of the state
    /// machine than the cluster has.
    #[error(
        "the command requires version {needed} of the state machine, but the cluster has version \
         {current}; nothing was proposed; upgrade all members, and then call `finish_upgrade` or \
         run `littleraft-admin finish-upgrade`"
    )]
    #[non_exhaustive]
    TooNew {
        /// The version that the command requires.
        needed: u32,
        /// The version of the cluster.
        current: u32,
    },
    /// The command was [restricted to one term](crate::request::ProposeOptions::in_term), and the
    /// leader is in a different term. It was not applied.
    #[error(
        "the leader's term is {current}, not {wanted}; the command was not applied; read the \
         state again"
    )]
    #[non_exhaustive]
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
    #[non_exhaustive]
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
    #[non_exhaustive]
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
    #[non_exhaustive]
    SequenceReused {
        /// The command's sequence number.
        number: u64,
    },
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum UnknownCause {
    /// The proposal timed out after it was sent to a leader.
    #[error("the proposal timed out")]
    Timeout,
    /// The replica was lagging, and received a snapshot instead of the log entries from which it
    /// could determine the outcome.
    #[error("this replica received a snapshot instead of the log entries that show the outcome")]
    Snapshot,
    /// The replica's state has diverged from the others, so its response might be wrong.
    #[error("this replica has diverged from the others; see its status")]
    Diverged,
    /// The replica that received the proposal has stopped.
    #[error("the replica has stopped")]
    Stopped,
}

impl From<Unavailable> for ProposeError {
    fn from(cause: Unavailable) -> Self {
        Self::Unavailable(cause)
    }
}

impl RequestError for ProposeError {
    fn from_failure(failure: Failure) -> Self {
        match failure {
            Failure::Unavailable(cause) => cause.into(),
            Failure::Unknown(cause) => Self::Unknown(cause),
        }
    }
}
