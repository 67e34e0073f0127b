//! Holds back the state machine's timer after an outage.
//!
//! Cluster time passes while nobody can renew a lease, and may jump at a restart. The timer
//! therefore waits for as long as the outage has lasted, so that the clients get that time back.
//! Followers keep track too, because one of them may lead before the wait is over.

use std::time::Duration;

use littleraft_core::Instant;

use crate::raft_loop::shared_core::Core;

/// The longest wait, which is enough for a client that keeps retrying.
const HOLD_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct TimerHold {
    /// No timer fires before this time.
    until: Instant,
    /// The time by which the next step is due.
    next_step: Option<Instant>,
}

impl TimerHold {
    /// Returns when a timer that is `due` may fire.
    pub(super) fn delay(&self, due: Instant) -> Instant {
        due.max(self.until)
    }

    /// Records when the next step is `due`. A time in the past means at once, and is not a pause.
    pub(super) fn expect_step(&mut self, due: Option<Instant>, now: Instant) {
        self.next_step = due.map(|due| due.max(now));
    }

    /// Extends the wait after a pause or an outage. Call it in each step.
    pub(super) fn update(&mut self, core: &mut Core) {
        let now = core.now.monotonic;
        // A leader that was paused may not have been replaced, for example if it is the only voter.
        let pause = self.take_pause(now);
        if pause > core.raft.election_timeout() && core.is_leader() {
            self.hold(now, pause);
        }
        if let Some(outage) = core.take_outage() {
            self.hold(now, outage);
        }
    }

    /// Returns by how much the step at `now` is late.
    fn take_pause(&mut self, now: Instant) -> Duration {
        self.next_step.take().map_or(Duration::ZERO, |due| now - due)
    }

    fn hold(&mut self, now: Instant, outage: Duration) {
        self.until = self.until.max(now + outage.min(HOLD_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::SECOND;

    #[test]
    fn deadline_in_the_past_is_not_a_pause() {
        let now = Instant::ZERO + 100 * SECOND;
        let mut hold = TimerHold::default();
        hold.expect_step(Some(Instant::ZERO), now);
        assert_eq!(hold.take_pause(now + SECOND), SECOND);
    }
}
