//! Decides when this replica sends its next commands. The pacer sees only their numbers, sizes and
//! times, so it cannot affect the outcome of a command that has been sent.
//!
//! | A command waits | Until |
//! |---|---|
//! | For its [batch](batching) | The callers of the previous batch have returned. |
//! | For the [backlog] | The state machine can apply it within about a second. |
//! | For the [byte window](byte_window) | The cluster can commit it within about a second. |
//! | For the [link](link_window) | Enough earlier commands have reached the leader. |
//! | After a transient rejection | A short backoff has ended. |

mod backlog;
mod batching;
mod byte_window;
mod link_window;

use std::time::Duration;

use littleraft_core::{Instant, Raft};

use self::backlog::Backlog;
pub(crate) use self::backlog::TimeLimits;
use self::batching::BatchTimer;
pub(super) use self::batching::COMMAND_BYTES_MAX;
use self::byte_window::ByteWindow;
use self::link_window::{LinkWindow, Offset};
use crate::raft_loop::shared_core::Core;

/// The backoff before a rejected proposal is resent to the same leader.
pub(crate) const RETRY: Duration = Duration::from_millis(20);

pub(super) struct Pacer {
    batch: BatchTimer,
    backlog: Backlog,
    byte_window: ByteWindow,
    link_window: LinkWindow,
    /// The end of the backoff.
    retry_at: Instant,
}

/// What the pacer has recorded about a sent command.
#[derive(Clone, Copy)]
pub(super) struct Stamp {
    sent_at: Instant,
    /// The command's place in the stream to the leader.
    start: Offset,
    end: Offset,
    /// The size of the uncommitted commands once this one was sent.
    queued_bytes: u64,
}

impl Stamp {
    /// Returns whether the command counts toward the backlog even if it has timed out, so that a
    /// short timeout cannot bypass the limit.
    pub(super) fn is_recent(&self, now: Instant) -> bool {
        now < self.sent_at + backlog::TARGET
    }
}

/// A summary of the uncommitted commands.
#[derive(Clone, Copy)]
pub(super) struct Load {
    pub(super) sent: usize,
    pub(super) unsent: usize,
    /// The oldest and the newest sent command.
    pub(super) range: Option<(Stamp, Stamp)>,
    /// The limits of the first unsent command.
    pub(super) next: Option<TimeLimits>,
}

impl Load {
    fn sent_bytes(&self) -> u64 {
        self.range.map_or(0, |(first, last)| last.end.bytes - first.start.bytes)
    }

    fn end(&self) -> Offset {
        self.range.map_or(Offset::default(), |(_, last)| last.end)
    }
}

impl Pacer {
    pub(super) fn new() -> Self {
        Self {
            batch: BatchTimer::default(),
            backlog: Backlog::new(),
            byte_window: ByteWindow::new(),
            link_window: LinkWindow::new(),
            retry_at: Instant::ZERO,
        }
    }

    /// Returns the time until which commands are collected, or `None` if their batch is due.
    pub(super) fn batch_deadline(&self, now: Instant, unsent: usize) -> Option<Instant> {
        if unsent == 0 && !self.batch.is_in_flight() {
            return None;
        }
        self.batch.open_until(now, unsent)
    }

    /// Returns when the next command of a due batch may be sent, or `None` if it must wait for
    /// earlier commands.
    pub(super) fn send_at(&self, raft: &Raft, load: Load) -> Option<Instant> {
        let may_send = self.link_window.has_room_for_command(load.end(), load.sent)
            && self.has_room(raft, load);
        may_send.then_some(self.retry_at)
    }

    /// Returns whether there is a next command, and no overload holds it back.
    pub(super) fn has_room(&self, raft: &Raft, load: Load) -> bool {
        load.next.is_some_and(|next| self.backlog.has_room(raft, load.sent, next))
            && self.byte_window.has_room(load.sent_bytes())
            && self.link_window.has_room_for_bytes(raft, load.end())
    }

    /// Returns whether the next command would probably time out after entering the log.
    pub(super) fn is_late(&self, core: &Core, load: Load) -> bool {
        load.next.is_some_and(|next| self.backlog.is_late(core, load.sent, next))
    }

    pub(super) fn is_batch_in_flight(&self) -> bool {
        self.batch.is_in_flight()
    }

    pub(super) fn start_batch(&mut self, now: Instant, count: usize) {
        self.batch.start(now, count);
    }

    /// Makes the next batch due.
    pub(super) fn end_batch(&mut self) {
        self.batch.end();
    }

    /// Records that the last sent command has been durable here since `at`.
    pub(super) fn record_sync(&mut self, at: Instant) {
        self.batch.record_sync(at);
    }

    /// Records a step of the Raft loop.
    pub(super) fn record_step(&mut self, core: &Core, load: Load) {
        self.backlog.expire_window(core, load.sent, load.unsent);
    }

    /// Records that a command of `bytes` is sent after those in `load`.
    pub(super) fn record_send(&mut self, now: Instant, load: Load, bytes: usize) -> Stamp {
        let start = load.end();
        Stamp {
            sent_at: now,
            start,
            end: self.link_window.record_send(start, bytes),
            queued_bytes: load.sent_bytes() + bytes as u64,
        }
    }

    /// Records that a command has reached the local log.
    pub(super) fn record_append(&mut self, stamp: &Stamp) {
        self.link_window.record_arrival(stamp.end);
    }

    /// Records the commit of the commands from `first` to `last`, which leaves `load`.
    pub(super) fn record_commit(
        &mut self,
        now: Instant,
        (first, last): (Stamp, Stamp),
        indexes: impl ExactSizeIterator<Item = u64>,
        load: Load,
    ) {
        if load.sent == 0 {
            self.batch.record_commit(now, indexes.len() + load.unsent);
        }
        self.backlog.record_commit(now - first.sent_at, indexes);
        self.byte_window.record_commit(now - last.sent_at, last.queued_bytes);
    }

    /// Records that the entries up to `index` are applied, of which this replica's took `time`.
    pub(super) fn record_applied(&mut self, index: u64, time: Duration, load: Load) {
        self.backlog.record_applied(index, time, load.sent);
    }

    /// Records that the last `count` commands must be resent, because a message was lost.
    pub(super) fn record_loss(&mut self, count: usize) {
        self.link_window.record_loss(count);
    }

    /// Records that the leader has rejected a command for a transient reason.
    pub(super) fn back_off(&mut self, now: Instant) {
        self.retry_at = now + RETRY;
    }

    /// Resets what only applied to the previous leader.
    pub(super) fn record_leader_change(&mut self) {
        self.retry_at = Instant::ZERO;
        self.link_window.reopen();
        self.byte_window = ByteWindow::new();
    }
}
