//! The writes to the disk, and which of them are durable. Rule 1 depends on this.

use alloc::boxed::Box;

use crate::raft::Common;
use crate::{Base, HardState, Write, codec_struct};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Disk {
    /// The number of the newest write.
    last_write: u64,
    /// All writes up to this number are durable.
    flushed: u64,
    /// The write that makes the current term, vote and base durable. It may be the next one.
    pub(crate) hard_state_write: u64,
    /// A new beginning of the log, for the next write.
    base: Option<Box<Base>>,
    /// When the disk began to write, or last finished a write. `None` if it has nothing to write.
    pub(crate) busy_since: Option<u64>,
}

codec_struct! {
    Disk { last_write, flushed, hard_state_write, base, busy_since }
}

impl Disk {
    /// The term, the vote or the base has changed: the next write makes it durable.
    pub(crate) fn save_hard_state(&mut self) {
        self.hard_state_write = self.last_write + 1;
    }

    pub(crate) fn is_hard_state_durable(&self) -> bool {
        self.flushed >= self.hard_state_write
    }
}

impl Common {
    pub(crate) fn is_write_due(&self) -> bool {
        self.disk.hard_state_write > self.disk.last_write || self.log.has_unwritten()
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
                replaced_in: self.replaced_in,
                diverged_at: self.standing.diverged_at(),
                lost_up_to: self.lost_up_to,
            },
            base: disk.base.take(),
            entries: self.log.take_unwritten(disk.last_write),
        }
    }

    /// All writes up to this number are durable.
    pub(crate) fn flushed(&mut self, write: u64) {
        let disk = &mut self.disk;
        let last = disk.last_write;
        assert!(
            write <= last,
            "write {write} is flushed, but {last} is the last"
        );
        disk.flushed = disk.flushed.max(write);
        let is_busy = disk.flushed < last;
        disk.busy_since = is_busy.then_some(self.now.monotonic);
        self.log.flushed(write);
        self.send_waiting(write);
    }

    /// Lets the log begin after `base`, in memory now and on disk with the next write.
    pub(crate) fn begin_log_after(&mut self, base: Base) {
        self.log.begin_after(&base);
        self.disk.base = Some(Box::new(base));
        self.disk.save_hard_state();
    }
}
