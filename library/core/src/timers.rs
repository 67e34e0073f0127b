//! The election timer and the heartbeat timer.

use core::mem;

use crate::estimator::{ROUND_TRIPS, TIMEOUT_MAX};
use crate::raft::Common;
use crate::{MemberId, Timing};

/// The maximum number of times that the election timeout doubles. The limit lets replicas elect a
/// leader quickly after a long partition.
const DOUBLINGS_MAX: u32 = 2;

/// The factor by which the configured election timeout is reduced after a reported crash.
const CRASH_SPEEDUP: u64 = 10;
/// The same factor for the delay of the first candidate, which is 2 ms by default.
const DETECTION_SPEEDUP: u64 = 200;

/// The reported crash of a leader.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Crash {
    pub(crate) leader: MemberId,
    /// The time until which elections are retried quickly.
    until: u64,
}

impl Common {
    /// Returns the effective election timeout, in nanoseconds.
    pub(crate) fn election_timeout(&self) -> u64 {
        self.with_backoff(self.estimator.timeout(self.config.timing))
    }

    /// If several terms pass without a leader, elections are probably taking longer than the
    /// timeout, and candidates are interrupting each other. The timeout then doubles with each
    /// term.
    fn with_backoff(&self, timeout: u64) -> u64 {
        let doublings = self.leaderless_terms.saturating_sub(1).min(DOUBLINGS_MAX);
        (timeout << doublings).min(TIMEOUT_MAX).max(timeout)
    }

    /// Measures a reply to a vote request, unless a leader was elected without waiting for it.
    pub(crate) fn measure_vote(&mut self, sent: u64) {
        if self.leader.is_none() {
            self.estimator
                .raise(self.now.monotonic, sent, self.config.timing);
        }
    }

    /// Schedules an election after the crash of `leader`. The voters take turns by ID, one round
    /// trip apart, to avoid a split vote. The first one waits briefly for the others to detect the
    /// crash.
    pub(crate) fn schedule_early_election(&mut self, leader: MemberId) {
        let start = self.now.monotonic.max(self.promised_until);
        let until = start + self.election_timeout();
        self.crash = Some(Crash { leader, until });
        let members = self.log.membership();
        let is_eligible = self.is_eligible_to_lead();
        let others = members
            .voting_ids()
            .filter(|id| *id != leader && members.may_lead(*id));
        let rank = others
            .filter(|id| *id < self.config.id || !is_eligible)
            .count() as u64;
        let turn = self.timeout_after_crash() / ROUND_TRIPS;
        self.election_timer
            .start(start + self.config.timing.election_nanos() / DETECTION_SPEEDUP + rank * turn);
    }

    pub(crate) fn recent_crash(&self) -> Option<Crash> {
        self.crash.filter(|crash| self.now.monotonic < crash.until)
    }

    /// Without a leader to wait for, a timeout only has to cover an election.
    fn timeout_after_crash(&self) -> u64 {
        let minimum = self.config.timing.election_nanos().div_ceil(CRASH_SPEEDUP);
        self.with_backoff(self.estimator.estimate.max(minimum))
    }

    /// Picks a random election timeout between the effective value and twice that value (Raft
    /// §5.2).
    ///
    /// A replica that is not eligible to lead waits for one additional timeout, so that eligible
    /// replicas start their elections first.
    pub(crate) fn reset_election_timer(&mut self) {
        let timeout = match self.recent_crash() {
            Some(_) => self.timeout_after_crash(),
            None => self.election_timeout(),
        };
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
