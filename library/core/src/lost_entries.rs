//! Handles a replica that has lost entries after acknowledging them.
//!
//! This happens if its data directory is restored from an old copy, or if its disk loses synced
//! writes. Committed entries may then no longer be on a majority:
//!
//! ```text
//!   1   entries 1-9, all committed, leader
//!   2   entries 1-5, lagging
//!   3   entries 1-9, then restored from a copy with entries 1-5
//! ```
//!
//! If replica 1 failed now, the others could elect a leader that lacks entries 6-9. The leader
//! therefore sends each follower the index that the follower has acknowledged in this term. A
//! follower with a shorter log persists that position, and votes as if it still had the entries.
//!
//! If the leader fails before the restored replica has received that index, the loss goes
//! undetected, and `divergence.rs` protects the last copy.

use crate::raft::Common;
use crate::{LogId, RaftEvent};

impl Common {
    /// Compares the log with the index that this replica has acknowledged to the current leader.
    ///
    /// The leader's next request corrects a forged index. It cannot lower the position at which
    /// this replica joined, because that was `committed` before the first acknowledgment.
    pub(crate) fn update_lost(&mut self, acknowledged: Option<u64>, committed: u64) {
        let by_this_leader = acknowledged.map(|index| LogId::new(index, self.term));
        let is_superseded =
            |at: &LogId| acknowledged.is_some() && at.term == self.term && at.index > committed;
        let lost_up_to = by_this_leader.max(self.lost_up_to.filter(|at| !is_superseded(at)));
        let lost_up_to = lost_up_to.filter(|at| *at > self.log.last());
        if lost_up_to == self.lost_up_to {
            return;
        }
        self.lost_up_to = lost_up_to;
        self.disk.save_hard_state();
        if let Some(at) = lost_up_to {
            // The vote of this term may be lost too. Recording a vote for the leader is harmless.
            self.vote = self.vote.or(self.leader);
            let event = RaftEvent::LostEntries(self.config.id.replica, at);
            self.out.events.push(event);
        }
    }
}
