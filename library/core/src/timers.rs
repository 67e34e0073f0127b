//! When a replica wakes up: the election timer and the heartbeat timer.

use core::mem;

use crate::Timing;
use crate::raft::Common;

/// The election timeout doubles at most this often, so that replicas that were cut off for long soon elect a leader
/// again.
const DOUBLINGS_MAX: u32 = 2;

impl Common {
    /// Draws the next election timeout, between once and twice the configured one (Raft, section 5.2).
    ///
    /// When several terms have passed without a leader, votes take longer than the timeout, and candidates interrupt
    /// each other. The timeout then doubles with each term.
    ///
    /// A replica that isn't able to lead waits for one timeout longer, so that the others are elected if they can be.
    pub(crate) fn reset_election_timer(&mut self) {
        let doublings = self.leaderless_terms.saturating_sub(1).min(DOUBLINGS_MAX);
        let timeout = self.config.timing.election_nanos() << doublings;
        let least = if self.is_able_to_lead() {
            timeout
        } else {
            2 * timeout
        };
        self.election_at = self.now.monotonic + least + self.random.below(timeout);
    }

    /// Wakes the replica after a heartbeat interval at the latest. A follower uses this timer to repeat requests that
    /// may be lost.
    pub(crate) fn schedule_heartbeat(&mut self) {
        let next = self.now.monotonic + self.config.timing.heartbeat_nanos();
        self.heartbeat_at = self.heartbeat_at.min(next);
    }

    /// Sets this replica's own timeouts. They are used until the group agrees on others.
    pub(crate) fn set_own_timing(&mut self, timing: Timing) {
        if timing.check().is_ok() {
            self.own_timing = timing;
            self.set_timing(timing);
        }
    }

    /// Uses the timeouts that are in the membership, or this replica's own if there are none.
    pub(crate) fn follow_group_timing(&mut self) {
        let group_timing = self.log.membership().timing;
        if mem::replace(&mut self.group_timing, group_timing) != group_timing {
            self.set_timing(group_timing.unwrap_or(self.own_timing));
        }
    }

    /// Changes the timeouts and restarts the timers.
    ///
    /// A leader does not step down at once because the new timeout is shorter: the followers' last replies were due by
    /// the old one.
    fn set_timing(&mut self, timing: Timing) {
        let by_old_timing = self.last_contact + self.config.timing.election_nanos();
        let by_new_timing = self.now.monotonic + timing.election_nanos();
        self.no_step_down_before = Some(by_old_timing.min(by_new_timing));
        self.config.timing = timing;
        if self.election_at != u64::MAX {
            self.reset_election_timer();
        }
        self.schedule_heartbeat();
    }
}
