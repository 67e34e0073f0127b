//! Tracks which disk writes are durable, so that the replica can persist its state before replying
//! (Raft Figure 2).

use alloc::boxed::Box;

use crate::raft::Common;
use crate::{HardState, SnapshotMeta, Write};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Disk {
    /// The number of the most recent write.
    last_write: u64,
    /// All writes up to this number are durable.
    flushed: u64,
    /// The number of the write that persists the current term, vote and installed snapshot. This
    /// write may not have been issued yet.
    pub(crate) hard_state_write: u64,
    /// New snapshot metadata to include in the next write.
    base: Option<Box<SnapshotMeta>>,
    /// The time at which the disk last became busy or completed a write, or `None` if the disk is
    /// idle.
    pub(crate) busy_since: Option<u64>,
}

impl Disk {
    /// Schedules a write because the term, the vote or the installed snapshot has changed.
    pub(crate) fn save_hard_state(&mut self) {
        self.hard_state_write = self.last_write + 1;
    }

    pub(crate) fn is_hard_state_durable(&self) -> bool {
        self.flushed >= self.hard_state_write
    }
}

impl Common {
    pub(crate) fn is_write_due(&self) -> bool {
        let disk = &self.disk;
        disk.hard_state_write > disk.last_write || disk.base.is_some() || self.log.has_unwritten()
    }

    pub(crate) fn next_write(&mut self) -> Write {
        let disk = &mut self.disk;
        disk.last_write += 1;
        disk.busy_since.get_or_insert(self.now.monotonic);
        Write {
            number: disk.last_write,
            hard_state: HardState {
                term: self.term,
                vote: self.vote,
                committed: self.committed,
                diverged_at: self.diverged_at,
                lost_up_to: self.lost_up_to,
            },
            base: disk.base.take(),
            entries: self.log.take_unwritten(disk.last_write),
        }
    }

    /// Records that all writes up to `write` are durable.
    pub(crate) fn flushed(&mut self, write: u64) {
        let disk = &mut self.disk;
        let last = disk.last_write;
        assert!(
            write <= last,
            "write {write} was reported as durable, but the last write is {last}"
        );
        disk.flushed = disk.flushed.max(write);
        let is_busy = disk.flushed < last;
        disk.busy_since = is_busy.then_some(self.now.monotonic);
        self.log.flushed(write);
        self.send_waiting(write);
    }

    /// Moves the start of the log to the entry after the snapshot `base`. The next write persists
    /// the change.
    pub(crate) fn begin_log_after(&mut self, base: SnapshotMeta) {
        self.log.begin_after(&base);
        self.disk.base = Some(Box::new(base));
    }
}
