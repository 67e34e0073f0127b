//! The election timer and the heartbeat timer.

use core::mem;

use crate::Timing;
use crate::raft::Common;

/// The maximum number of times that the election timeout doubles. The limit lets replicas elect a
/// leader quickly after a long partition.
const DOUBLINGS_MAX: u32 = 2;

impl Common {
    /// Picks a random election timeout between the configured value and twice that value (Raft
    /// §5.2).
    ///
    /// If several terms pass without a leader, elections are probably taking longer than the
    /// timeout, and candidates are interrupting each other. The timeout then doubles with each
    /// term.
    ///
    /// A replica that is not eligible to lead waits for one additional timeout, so that eligible
    /// replicas start their elections first.
    pub(crate) fn reset_election_timer(&mut self) {
        let doublings = self.leaderless_terms.saturating_sub(1).min(DOUBLINGS_MAX);
        let timeout = self.config.timing.election_nanos() << doublings;
        let least = if self.is_eligible_to_lead() {
            timeout
        } else {
            2 * timeout
        };
        let deadline = self.now.monotonic + least + self.random.below(timeout);
        self.election_timer.start(deadline);
    }

    /// Ensures that the replica wakes within one heartbeat interval. Followers use this timer to
    /// retry requests.
    pub(crate) fn schedule_heartbeat(&mut self) {
        let next = self.now.monotonic + self.config.timing.heartbeat_nanos();
        self.heartbeat_timer.start_no_later_than(next);
    }

    /// Sets this replica's local timeouts, which apply unless the membership specifies cluster-wide
    /// timeouts.
    pub(crate) fn set_own_timing(&mut self, timing: Timing) {
        if timing.check().is_ok() {
            self.own_timing = timing;
            self.set_timing(timing);
        }
    }

    /// Applies the cluster-wide timeouts from the membership, or this replica's local timeouts if
    /// the membership has none.
    pub(crate) fn follow_cluster_timing(&mut self) {
        let cluster_timing = self.log.membership().timing;
        if mem::replace(&mut self.cluster_timing, cluster_timing) != cluster_timing {
            self.set_timing(cluster_timing.unwrap_or(self.own_timing));
        }
    }

    /// Changes the timeouts and restarts the timers.
    ///
    /// If the election timeout is shortened, the leader gets a grace period before it may step
    /// down. The grace period is needed because, until this change, the followers replied only at
    /// the old heartbeat interval.
    fn set_timing(&mut self, timing: Timing) {
        let by_old_timing = self.last_contact + self.config.timing.election_nanos();
        let by_new_timing = self.now.monotonic + timing.election_nanos();
        self.no_step_down_before = Some(by_old_timing.min(by_new_timing));
        self.config.timing = timing;
        if self.election_timer.0.is_some() {
            self.reset_election_timer();
        }
        self.schedule_heartbeat();
    }
}
