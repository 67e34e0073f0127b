//! Applies committed entries to the state machine (Raft Figure 2: `lastApplied`).

use crate::raft::Common;

/// The maximum number of batches that have been passed to the state machine but not yet applied.
const APPLYING_MAX: usize = 4;

impl Common {
    /// Passes the next batch of committed, locally durable entries to the state machine.
    pub(crate) fn apply_committed(&mut self) {
        if self.config.witness {
            return self.skip_apply();
        }
        let first = self.applying.back().unwrap_or(&self.log.applied) + 1;
        let last = self.committed.min(self.log.durable());
        if first > last || self.applying.len() >= APPLYING_MAX || self.out.install.is_some() {
            return;
        }
        let apply = self
            .log
            .batch_to_apply(first, last, self.config.max_apply_bytes);
        self.applying.extend(apply.last());
        self.out.apply = apply;
    }

    /// Records that the state machine has applied all entries up to `index`.
    ///
    /// The applied index never decreases, even if calls arrive out of order. After a restart,
    /// `index` may exceed this replica's commit index if the state machine is persistent.
    pub(crate) fn applied(&mut self, index: u64) {
        let index_in_log = index.min(self.log.last().index);
        self.log.applied = self.log.applied.max(index_in_log);
        self.committed = self.committed.max(self.log.applied);
        self.applying.retain(|&last| last > index);
    }
}
