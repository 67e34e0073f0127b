//! Tracks which disk writes are durable, so that the replica can persist its state before replying.

use alloc::boxed::Box;
use core::time::Duration;

use crate::{Instant, SnapshotMeta, WriteId};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Disk {
    /// The id of the most recent write.
    last_write: WriteId,
    /// All writes up to this id are durable.
    synced: WriteId,
    /// The id of the write that persists the current term, vote and installed snapshot. This
    /// write may not have begun yet.
    hard_state_write: WriteId,
    /// New snapshot metadata to include in the next write.
    base: Option<Box<SnapshotMeta>>,
    /// The time at which the disk last became busy or completed a write, or `None` if it is idle.
    pub(crate) busy_since: Option<Instant>,
}

impl Disk {
    /// Schedules a write because the term, the vote or the installed snapshot has changed.
    pub(crate) fn save_hard_state(&mut self) {
        self.hard_state_write = self.last_write + 1;
    }

    /// Schedules a write because the log now starts after the snapshot `base`.
    pub(crate) fn save_base(&mut self, base: SnapshotMeta) {
        self.base = Some(Box::new(base));
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        self.hard_state_write > self.last_write || self.base.is_some()
    }

    /// Returns the id of a new write, and the snapshot metadata that it must include.
    pub(crate) fn begin_write(&mut self, now: Instant) -> (WriteId, Option<Box<SnapshotMeta>>) {
        self.last_write = self.last_write + 1;
        self.busy_since.get_or_insert(now);
        (self.last_write, self.base.take())
    }

    /// Records that all writes up to `write` are durable.
    pub(crate) fn record_synced(&mut self, write: WriteId, now: Instant) {
        let last = self.last_write;
        assert!(
            write <= last,
            "write {write} was reported as durable, but the last write is {last}"
        );
        self.synced = self.synced.max(write);
        self.busy_since = (self.synced < last).then_some(now);
    }

    /// Returns the write that makes the hard state durable, unless it has completed.
    pub(crate) fn pending_hard_state(&self) -> Option<WriteId> {
        (self.synced < self.hard_state_write).then_some(self.hard_state_write)
    }

    pub(crate) fn is_hard_state_durable(&self) -> bool {
        self.pending_hard_state().is_none()
    }

    /// Returns whether the disk is busy and has completed no write for `timeout`.
    pub(crate) fn is_stalled(&self, now: Instant, timeout: Duration) -> bool {
        self.busy_since.is_some_and(|since| now >= since + timeout)
    }
}
