//! Estimates the election timeout from round-trip times.
//!
//! Like TCP's estimator (RFC 6298), it at most doubles per round trip. It follows the recent
//! maximum instead of the mean, because the delays on a lossy connection are rare and long.

use core::time::Duration;

use crate::time::nanos;
use crate::{Instant, Timing};

/// The limit of an adapted timeout.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// The number of round trips in a timeout. An election takes two.
pub(crate) const ROUND_TRIPS: u32 = 4;
/// The time constant with which the estimate falls.
const DECAY: Duration = Duration::from_secs(16);

/// The election timeout that the measured round trips require.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Estimator {
    /// The estimate, which may be below the configured timeout.
    estimate: Duration,
    raised_at: Option<Instant>,
}

impl Estimator {
    /// Starts from an existing estimate.
    pub(crate) fn new(estimate: Duration) -> Self {
        Self { estimate: estimate.min(TIMEOUT_MAX), raised_at: None }
    }

    /// Adopts a peer's estimate. A lower one takes effect gradually, because a new leader has not
    /// measured anything yet. `elapsed` is the time since the previous one.
    pub(crate) fn adopt(&mut self, estimate: Duration, elapsed: Duration) {
        self.decay(Duration::ZERO, elapsed);
        *self = Self::new(self.estimate.max(estimate));
    }

    /// Lowers the estimate to what `round_trip` requires, but not below `allowance`.
    pub(crate) fn limit(&mut self, round_trip: Duration, allowance: Duration) {
        let limit = round_trip.saturating_mul(ROUND_TRIPS).max(allowance);
        self.estimate = self.estimate.min(limit);
    }

    pub(crate) fn estimate(&self) -> Duration {
        self.estimate
    }

    /// Returns the effective election timeout.
    pub(crate) fn timeout(&self, timing: Timing) -> Duration {
        self.estimate.max(timing.election)
    }

    /// Raises the estimate if the reply to a request that was sent at `sent_at` is late.
    ///
    /// One burst of late replies, as after a pause, has no effect on a fast network, because it
    /// raises the estimate only to the configured timeout.
    pub(crate) fn raise(&mut self, now: Instant, sent_at: Instant, timing: Timing) {
        let required = required(now, sent_at);
        let is_new_round_trip = self.raised_at.is_none_or(|raised_at| sent_at >= raised_at);
        if required > self.estimate && is_new_round_trip {
            self.estimate = required.min(self.doubled(timing));
            self.raised_at = Some(now);
        }
    }

    /// Sets the estimate to twice `estimate`, within the limits of a single increase.
    pub(crate) fn raise_to_double(&mut self, estimate: Duration, timing: Timing) {
        self.estimate = Self::new(estimate).doubled(timing);
    }

    /// Returns the limit of the next increase.
    fn doubled(&self, timing: Timing) -> Duration {
        timing.election.max(2 * self.estimate).min(TIMEOUT_MAX)
    }

    /// Ignores the delay of the requests that were sent before a follower's first reply, because
    /// the follower may be the previous leader, which was paused or partitioned.
    pub(crate) fn skip_first_round_trip(&mut self, now: Instant) {
        self.raised_at.get_or_insert(now);
    }

    /// Ignores the delay of the requests that were sent before `now`.
    pub(crate) fn skip_round_trip(&mut self, now: Instant) {
        self.raised_at = Some(now);
    }

    /// Lowers the estimate if a reply is early. `elapsed` is the time since the previous sample.
    pub(crate) fn lower(&mut self, now: Instant, sent_at: Instant, elapsed: Duration) {
        self.decay(required(now, sent_at), elapsed);
    }

    fn decay(&mut self, target: Duration, elapsed: Duration) {
        let excess = self.estimate.saturating_sub(target);
        let steps = 1 + nanos(DECAY) / nanos(elapsed).max(1);
        self.estimate -= Duration::from_nanos(nanos(excess) / steps);
    }
}

fn required(now: Instant, sent_at: Instant) -> Duration {
    (now - sent_at).min(TIMEOUT_MAX / ROUND_TRIPS) * ROUND_TRIPS
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    /// Returns the timeout after each of several consecutive round trips. Times are in
    /// milliseconds.
    fn timeouts<const N: usize>(round_trips: [u32; N]) -> [u128; N] {
        let mut estimator = Estimator::default();
        let mut now = Instant::ZERO;
        round_trips.map(|round_trip| {
            let sent_at = now;
            now = sent_at + round_trip * MILLI;
            estimator.raise(now, sent_at, Timing::default());
            estimator.lower(now, sent_at, now - sent_at);
            estimator.timeout(Timing::default()).as_millis()
        })
    }

    #[test]
    fn timeout_doubles_up_to_four_round_trips() {
        assert_eq!(timeouts([600; 5]), [400, 800, 1_600, 2_400, 2_400]);
    }

    #[test]
    fn timeout_is_limited() {
        assert_eq!(timeouts([60_000; 9])[8], 10_000);
        assert_eq!(Estimator::new(Duration::MAX).estimate, TIMEOUT_MAX);
    }

    #[test]
    fn timeout_falls_with_early_replies() {
        assert_eq!(timeouts([200, 200, 80, 80]), [400, 800, 797, 795]);
    }

    #[test]
    fn burst_of_late_replies_counts_once() {
        let mut estimator = Estimator::default();
        let start = Instant::ZERO;
        for millis in 0..20 {
            estimator.raise(start + 5_000 * MILLI, start + millis * MILLI, Timing::default());
        }
        assert_eq!(estimator.timeout(Timing::default()), 400 * MILLI);
    }
}
