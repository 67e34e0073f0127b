//! Handles a follower whose committed entries conflict with its leader's log.
//!
//! This cannot happen if every replica keeps the entries that it has acknowledged (Raft §5.4.3).
//! However, a replica that was restored from an old copy of its data directory can help a lagging
//! replica to become leader without all committed entries:
//!
//! ```text
//!   1   entries 1-50, restored from an old copy
//!   2   entries 1-60, lagging          elected with the vote of 1, and appends a new entry 61
//!   3   entries 1-100, all committed   has the only copy of entries 61-100
//! ```
//!
//! Replica 3 must not truncate its log. It persists the divergence and stops participating in the
//! cluster, even after a restart. The same check applies to snapshots, whose metadata lists the
//! first entry of each recent term.

use crate::raft::{Common, Raft};
use crate::{LogId, RaftEvent};

impl Common {
    /// Returns whether an entry at this position conflicts with the locally committed entries.
    pub(crate) fn contradicts(&self, position: LogId) -> bool {
        let known = self.log.base().index..=self.committed;
        known.contains(&position.index) && !self.log.contains(position)
    }

    /// Reports a divergence once it is durable.
    pub(crate) fn report_divergence(&mut self) {
        let at = self
            .diverged_at
            .filter(|_| self.disk.is_hard_state_durable());
        self.out
            .events
            .extend(at.map(RaftEvent::ClusterLostEntries));
    }
}

impl Raft {
    /// Records that the leader's entry at this position conflicts with a committed entry.
    pub(crate) fn diverge(&mut self, at: LogId) {
        self.become_follower(self.common.term, None);
        self.common.diverged_at = Some(at);
        self.common.disk.save_hard_state();
    }
}
