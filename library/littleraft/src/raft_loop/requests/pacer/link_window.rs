//! Limits the commands that are on their way to the leader, and have not reached the local log.

use littleraft_core::{Raft, State};

/// A position in the stream of commands, counted from a time when none was uncommitted.
#[derive(Clone, Copy, Default)]
pub(super) struct Offset {
    commands: usize,
    pub(super) bytes: u64,
}

pub(super) struct LinkWindow {
    /// The maximum number of commands. It halves after a loss and grows with each arrival, like
    /// TCP's congestion window. Without it, a transport that reorders messages would make this
    /// replica resend all commands in every round trip.
    commands: usize,
    /// The end of the last command that has reached the local log.
    arrived: Offset,
}

impl LinkWindow {
    pub(super) fn new() -> Self {
        Self { commands: usize::MAX, arrived: Offset::default() }
    }

    /// Returns whether a command may follow the `uncommitted` ones that end at `end`.
    pub(super) fn has_room_for_command(&self, end: Offset, uncommitted: usize) -> bool {
        end.commands.saturating_sub(self.arrived.commands).min(uncommitted) < self.commands
    }

    /// Forwarded commands have the same limit as the leader's entries, because any excess would
    /// only queue ahead of other messages.
    pub(super) fn has_room_for_bytes(&self, raft: &Raft, end: Offset) -> bool {
        end.bytes.saturating_sub(self.arrived.bytes) < raft.config().max_in_flight_bytes as u64
            || raft.state() == State::Leader
    }

    /// Records a command of `bytes` at `start`, and returns its end.
    pub(super) fn record_send(&mut self, start: Offset, bytes: usize) -> Offset {
        if start.commands == 0 {
            self.arrived = start;
        }
        Offset { commands: start.commands + 1, bytes: start.bytes + bytes as u64 }
    }

    pub(super) fn record_arrival(&mut self, end: Offset) {
        self.arrived = end;
        self.commands = self.commands.saturating_add(1);
    }

    pub(super) fn record_loss(&mut self, commands: usize) {
        self.commands = commands.div_ceil(2);
    }

    pub(super) fn reopen(&mut self) {
        self.commands = usize::MAX;
    }
}
