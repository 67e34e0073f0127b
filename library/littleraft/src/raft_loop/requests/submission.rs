//! A command on its way from its caller to the log.

use std::time::Duration;

use bytes::Bytes;
use littleraft_core::EntryKind;

use super::pacer::TimeLimits;
use crate::runtime::pending::Ticket;
use crate::workers::apply::waiter::Waiter;

/// A command and its waiter. If an attempt is lost, the command is proposed again.
pub(crate) struct Submission<R> {
    pub kind: EntryKind,
    /// The encoded command.
    pub payload: Bytes,
    /// The CRC-32C of the payload.
    pub checksum: u32,
    /// If set, only the leader of this term may append the command.
    pub term: Option<u64>,
    /// The state machine version that the command requires.
    pub version: u32,
    /// The timeout, if it differs from the default.
    pub timeout: Option<Duration>,
    /// Set from that timeout when the replica receives the command.
    pub limits: TimeLimits,
    /// Shows whether the request has ended, and holds the error for its timeout.
    pub ticket: Ticket,
    /// Receives the outcome.
    pub waiter: Waiter<R>,
}
