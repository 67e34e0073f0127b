//! Holds back the state machine's timer after an outage.
//!
//! Cluster time passes while nobody can renew a lease, and may jump at a restart. The timer
//! therefore waits for as long as the outage has lasted, so that the clients get that time back.
//!
//! A replica that has not seen the outage may lead before the wait is over. The leader therefore
//! passes the remaining wait on in its pings and pongs, and each voter in its vote. Nothing else
//! does, because the delay of each message would prolong a wait that two replicas pass back and
//! forth.

use std::cell::Cell;
use std::time::Duration;

use littleraft_core::{Instant, Raft, State};

/// The longest wait, which is enough for a client that keeps retrying.
const HOLD_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct TimerHold {
    /// No timer fires before this time.
    until: Instant,
    /// The time by which the next step is due. It is set between steps, which only read the core.
    next_step: Cell<Option<Instant>>,
}

impl TimerHold {
    /// Returns when a timer that is `due` may fire.
    pub(crate) fn delay(&self, due: Instant) -> Instant {
        due.max(self.until)
    }

    /// Records when the next step is `due`. A time in the past means at once, and is not a pause.
    pub(crate) fn expect_step(&self, due: Option<Instant>, now: Instant) {
        self.next_step.set(due.map(|due| due.max(now)));
    }

    /// Extends the wait after a pause, or an `outage` that has just ended. Call it in each step.
    pub(super) fn update(&mut self, now: Instant, raft: &Raft, outage: Option<Duration>) {
        // A leader that was paused may not have been replaced, for example if it is the only voter.
        let pause = self.take_pause(now);
        if pause > raft.election_timeout() && raft.state() == State::Leader {
            self.hold(now, pause);
        }
        if let Some(outage) = outage {
            self.hold(now, outage);
        }
    }

    /// Returns the remaining wait in nanoseconds, for a message.
    pub(crate) fn remaining(&self, now: Instant) -> Option<u64> {
        (self.until > now).then(|| (self.until - now).as_nanos() as u64)
    }

    /// Waits at least for as long as another member has reported.
    pub(crate) fn adopt(&mut self, now: Instant, remaining: Option<u64>) {
        self.hold(now, Duration::from_nanos(remaining.unwrap_or(0)));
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
