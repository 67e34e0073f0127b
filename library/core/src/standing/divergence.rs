//! A follower whose committed entries differ from its leader's.
//!
//! This can't happen while every replica keeps what it has acknowledged (Raft, section 5.4.3). But a replica may have been
//! restored from an older copy of its data directory. Together with one that was behind, it can elect a leader that lacks
//! committed entries:
//!
//! ```text
//!   1   entries 1-50, restored from an older copy
//!   2   entries 1-60, was behind                    leads with the vote of 1, and appends another entry 61
//!   3   entries 1-100, all committed                has the only copy of entries 61-100
//! ```
//!
//! Raft can't bring the lost entries back. But replica 3 must not cut them off its log. It first makes durable that the logs
//! differ. Then it takes no part in the group any more, also after a restart.
//!
//! The leader's entries may come as a snapshot. That says where its last terms began, and so what entry it has in place of the
//! newest committed one here.

use super::Standing;
use crate::raft::{Common, Raft};
use crate::{Position, RaftEvent};

impl Common {
    /// Whether an entry at this position can't be in the same log as the committed entries here.
    pub(crate) fn contradicts(&self, position: Position) -> bool {
        let known = self.log.base().index..=self.committed;
        known.contains(&position.index) && !self.log.contains(position)
    }

    /// Reports the divergence once it is durable.
    pub(crate) fn report_divergence(&mut self) {
        let durable = self
            .standing
            .diverged_at()
            .filter(|_| self.disk.is_hard_state_durable());
        self.out.events.extend(durable.map(RaftEvent::Diverged));
    }
}

impl Raft {
    /// The leader has another entry at this position than the one that is committed here.
    pub(crate) fn diverge(&mut self, at: Position) {
        self.become_follower(self.common.term, None);
        self.common.standing = Standing::Diverged { at };
        self.common.disk.save_hard_state();
    }
}
