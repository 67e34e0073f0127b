//! A replica that has lost entries which it had acknowledged (rule 1).
//!
//! This happens when its data directory is restored from an older copy, or when a disk loses what it has flushed. The entries may
//! be committed, and then too few others have them:
//!
//! ```text
//!   1   entries 1-9, all committed                          leads
//!   2   entries 1-5, was behind
//!   3   entries 1-9, then restored from a copy: 1-5
//! ```
//!
//! If replica 1 fails now, 2 and 3 could elect a leader that lacks entries 6-9. So the leader tells each follower what that one has
//! acknowledged in this term. A follower that lacks such entries makes that durable. Until it has them again, it votes as if it
//! still had them: for nobody who lacks them, and so not for itself.
//!
//! Only a leader remembers what its followers have acknowledged, and only in its term. If it fails before the restored replica has heard
//! it, nobody notices the loss. Then `divergence.rs` keeps the last copy.

use crate::raft::Common;
use crate::{Position, RaftEvent};

impl Common {
    /// Notes what this replica has acknowledged to the leader of this term, as that one remembers it.
    pub(crate) fn update_lost(&mut self, acknowledged: Option<u64>) {
        let by_this_leader = acknowledged.map(|index| Position::new(index, self.term));
        let by_earlier_leader = self.lost_up_to.filter(|at| at.term < self.term);
        let lost_up_to = by_this_leader
            .or(by_earlier_leader)
            .filter(|at| *at > self.log.last());
        if lost_up_to == self.lost_up_to {
            return;
        }
        self.lost_up_to = lost_up_to;
        self.disk.save_hard_state();
        if let Some(at) = lost_up_to {
            // It may also have lost its vote in this term. A vote for the leader harms nobody.
            self.vote = self.vote.or(self.leader);
            let event = RaftEvent::LostEntries(self.config.id, at);
            self.out.events.push(event);
        }
    }
}
