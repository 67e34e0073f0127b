//! A command on its way from its caller to the log.

use std::time::Duration;

use bytes::Bytes;
use littleraft_core::{EntryKind, Membership};

use super::pacer::TimeLimits;
use crate::runtime::pending::Ticket;
use crate::state_machine::encoding::write::Format;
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
    /// What the cluster must support before the command may enter the log.
    pub needs: Support,
    /// The timeout, if it differs from the default.
    pub timeout: Option<Duration>,
    /// Set from that timeout when the replica receives the command.
    pub limits: TimeLimits,
    /// Shows whether the request has ended, and holds the error for its timeout.
    pub ticket: Ticket,
    /// Receives the outcome.
    pub waiter: Waiter<R>,
}

/// What all members can decode and apply. It never falls.
#[derive(Clone, Copy, Default)]
pub(crate) struct Support {
    /// The version of the state machine.
    pub version: u32,
    /// Whether it includes the encoding of release 0.5.
    pub has_format_0_5: bool,
}

impl Support {
    pub(super) fn of(membership: &Membership) -> Self {
        let has_format_0_5 = Format::of(membership) != Format::V0_4;
        Self { version: membership.version_of_state_machine(), has_format_0_5 }
    }

    pub(super) fn covers(self, needs: Self) -> bool {
        self.version >= needs.version && self.has_format_0_5 >= needs.has_format_0_5
    }
}
