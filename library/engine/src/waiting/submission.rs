//! A command as a user gives it to the engine.

use std::time::Duration;

use bytes::Bytes;
use little_raft_core::EntryKind;

use crate::error::ProposeError;
use crate::pending::Answer;
use crate::stopwatch::Stopwatch;
use crate::waiting::outcome::Waiter;

/// A command and the user who waits for it. The engine proposes it, more than once if an attempt is lost.
#[derive(Debug)]
pub struct Submission<R> {
    /// The kind of the entry.
    pub kind: EntryKind,
    /// The command.
    pub payload: Bytes,
    /// CRC-32C of it.
    pub checksum: u32,
    /// Only the leader of this term may append it.
    pub term: Option<u64>,
    /// The lowest cluster version at which it may be appended.
    pub min_version: u32,
    /// The last version barrier that was requested before it arrived.
    pub(super) previous_barrier: u64,
    /// How long its wait may take, if not as long as all others.
    pub within: Option<Duration>,
    /// When the user gave it, on the monotonic clock, if that is known.
    pub given_at: Option<u64>,
    /// It is told how far the command has come, if the user wants to know.
    pub stopwatch: Option<Stopwatch>,
    /// The user who waits for the outcome.
    pub waiter: Waiter<R>,
}

impl<R> Submission<R> {
    /// A command for the state machine.
    pub fn command(payload: Bytes, answer: Answer<R, ProposeError>) -> Self {
        Self::new(EntryKind::Command, payload, Waiter::Response(answer))
    }

    /// An entry of any kind.
    pub fn new(kind: EntryKind, payload: Bytes, waiter: Waiter<R>) -> Self {
        Self {
            kind,
            checksum: crc32c::crc32c(&payload),
            payload,
            term: None,
            min_version: 0,
            previous_barrier: 0,
            within: None,
            given_at: None,
            stopwatch: None,
            waiter,
        }
    }

    /// The bytes of memory that it takes while it waits, roughly.
    pub(super) fn bytes(&self) -> usize {
        self.payload.len() + 256
    }
}
