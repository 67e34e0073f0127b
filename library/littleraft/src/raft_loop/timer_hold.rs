//! Holds back the state machine's timer after an outage.
//!
//! Cluster time passes while nobody can renew a lease, and may jump at a restart. The timer
//! therefore waits for as long as the outage has lasted, so that the clients get that time back.
//! Followers keep track too, because one of them may lead before the wait is over.

use std::mem;
use std::time::Duration;

use littleraft_core::{ClusterTime, Instant};

use crate::raft_loop::shared_core::Core;

/// The longest wait, which is enough for a client that keeps retrying.
const HOLD_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct TimerHold {
    /// No timer fires before this time.
    pub(super) until: Instant,
    /// The time by which the next step is due.
    pub(super) next_step: Option<Instant>,
    /// The start of the current outage.
    outage: Option<ClusterTime>,
}

impl TimerHold {
    /// Notices the start and the end of an outage. Call it in each step.
    pub(super) fn update(&mut self, core: &mut Core) {
        // A leader that was paused may not have been replaced, for example if it is the only voter.
        let pause = self.next_step.take().map_or(Duration::ZERO, |due| core.now.monotonic - due);
        if pause > core.raft.election_timeout() && core.is_leader() {
            self.hold(core, pause);
        }
        if core.raft.leader().is_none() || core.is_leader() && !core.raft.is_eligible_to_lead() {
            self.outage.get_or_insert(core.served_at.unwrap_or(core.now.cluster));
            return;
        }
        // A follower that has seen no election was merely absent.
        let has_seen_election = mem::take(&mut core.has_seen_election);
        if let Some(began_at) = self.outage.take()
            && (has_seen_election || core.is_leader())
        {
            self.hold(core, core.now.cluster - began_at);
        }
        if core.is_leader() {
            core.served_at = Some(core.now.cluster);
        }
    }

    fn hold(&mut self, core: &Core, outage: Duration) {
        self.until = self.until.max(core.now.monotonic + outage.min(HOLD_MAX));
    }
}
