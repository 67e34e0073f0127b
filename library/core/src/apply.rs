//! How committed entries reach the state machine (Raft, figure 2: lastApplied).

use crate::raft::Common;

/// The state machine gets at most this many batches before it reports the first as applied.
const APPLYING_MAX: usize = 4;

impl Common {
    /// Gives the next batch of entries to the state machine. They are committed, and durable on this replica.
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
            .batch_to_apply(first, last, self.config.apply_bytes_max);
        self.applying.extend(apply.last());
        self.out.apply = apply;
    }

    /// The state machine has applied all entries up to `index`.
    ///
    /// A late report never lowers the applied index. A state machine with a storage of its own may report after a
    /// restart what this replica does not yet know to be committed.
    pub(crate) fn applied(&mut self, index: u64) {
        let index_in_log = index.min(self.log.last().index);
        self.log.applied = self.log.applied.max(index_in_log);
        self.committed = self.committed.max(self.log.applied);
        self.applying.retain(|&last| last > index);
    }
}
