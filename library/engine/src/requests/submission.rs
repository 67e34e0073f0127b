//! A command submitted to the engine.

use std::time::Duration;

use bytes::Bytes;
use littleraft_core::EntryKind;

use crate::error::ProposeError;
use crate::pending::Responder;
use crate::requests::outcome::Waiter;

/// A command and its waiter. If an attempt is lost, the engine proposes the command again.
#[derive(Debug)]
pub struct Submission<R> {
    /// The kind of the entry.
    pub kind: EntryKind,
    /// The command.
    pub payload: Bytes,
    /// The CRC-32C of the payload.
    pub checksum: u32,
    /// If set, only the leader of this term may append the command.
    pub term: Option<u64>,
    /// The timeout, if it differs from the default.
    pub timeout: Option<Duration>,
    /// Receives the outcome.
    pub waiter: Waiter<R>,
}

impl<R> Submission<R> {
    /// Creates a submission for a state machine command.
    pub fn command(payload: Bytes, answer: Responder<R, ProposeError>) -> Self {
        Self::new(EntryKind::Command, payload, Waiter::Response(answer))
    }

    /// Creates a submission for an entry of any kind.
    pub fn new(kind: EntryKind, payload: Bytes, waiter: Waiter<R>) -> Self {
        Self {
            kind,
            checksum: crc32c::crc32c(&payload),
            payload,
            term: None,
            timeout: None,
            waiter,
        }
    }

    /// Returns its approximate memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.payload.len() + 256
    }
}
