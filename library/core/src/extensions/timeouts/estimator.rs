//! Estimates the election timeout from round-trip times.
//!
//! Like TCP's estimator (RFC 6298), it at most doubles per round trip. It follows the recent
//! maximum instead of the mean, because the delays on a lossy connection are rare and long.

use crate::Timing;

/// The limit of an adapted timeout, in nanoseconds.
pub(crate) const TIMEOUT_MAX: u64 = 10_000_000_000;
/// The number of round trips in a timeout. An election takes two.
pub(crate) const ROUND_TRIPS: u64 = 4;
/// The time constant with which the estimate falls, in nanoseconds.
const DECAY: u64 = 16_000_000_000;

/// The election timeout that the measured round trips require. All values are in nanoseconds.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Estimator {
    /// The estimate, which may be below the configured timeout.
    estimate: u64,
    raised_at: Option<u64>,
}

impl Estimator {
    /// Starts from an existing estimate.
    pub(crate) fn new(estimate: u64) -> Self {
        Self {
            estimate: estimate.min(TIMEOUT_MAX),
            raised_at: None,
        }
    }

    /// Adopts a peer's estimate. A lower one takes effect gradually, because a new leader has not
    /// measured anything yet. `elapsed` is the time since the previous one.
    pub(crate) fn adopt(&mut self, estimate: u64, elapsed: u64) {
        self.decay(0, elapsed);
        *self = Self::new(self.estimate.max(estimate));
    }

    /// Lowers the estimate to what `round_trip` requires, but not below `allowance`.
    pub(crate) fn limit(&mut self, round_trip: u64, allowance: u64) {
        let limit = round_trip.saturating_mul(ROUND_TRIPS).max(allowance);
        self.estimate = self.estimate.min(limit);
    }

    pub(crate) fn estimate(&self) -> u64 {
        self.estimate
    }

    /// Returns the effective election timeout.
    pub(crate) fn timeout(&self, timing: Timing) -> u64 {
        self.estimate.max(timing.election_nanos())
    }

    /// Raises the estimate if the reply to a request that was sent at `sent_at` is late.
    ///
    /// One burst of late replies, as after a pause, has no effect on a fast network, because it
    /// raises the estimate only to the configured timeout.
    pub(crate) fn raise(&mut self, now: u64, sent_at: u64, timing: Timing) {
        let required = required(now, sent_at);
        if required > self.estimate && Some(sent_at) >= self.raised_at {
            let limit = self.doubled(timing);
            (self.estimate, self.raised_at) = (required.min(limit), Some(now));
        }
    }

    /// Sets the estimate to what one round trip could raise `estimate` to.
    pub(crate) fn raise_to_double(&mut self, estimate: u64, timing: Timing) {
        self.estimate = Self::new(estimate).doubled(timing);
    }

    /// Returns the limit of the next increase.
    fn doubled(&self, timing: Timing) -> u64 {
        timing
            .election_nanos()
            .max(2 * self.estimate)
            .min(TIMEOUT_MAX)
    }

    /// Ignores the delay of the requests that were sent before a follower's first reply, because
    /// the follower may be the previous leader, which was paused or partitioned.
    pub(crate) fn skip_first_round_trip(&mut self, now: u64) {
        self.raised_at.get_or_insert(now);
    }

    /// Ignores the delay of the requests that were sent before `now`.
    pub(crate) fn skip_round_trip(&mut self, now: u64) {
        self.raised_at = Some(now);
    }

    /// Lowers the estimate if a reply is early. `elapsed` is the time since the previous sample.
    pub(crate) fn lower(&mut self, now: u64, sent_at: u64, elapsed: u64) {
        self.decay(required(now, sent_at), elapsed);
    }

    fn decay(&mut self, target: u64, elapsed: u64) {
        let excess = self.estimate.saturating_sub(target);
        self.estimate -= excess / (1 + DECAY / elapsed.max(1));
    }
}

fn required(now: u64, sent_at: u64) -> u64 {
    now.saturating_sub(sent_at).min(TIMEOUT_MAX / ROUND_TRIPS) * ROUND_TRIPS
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: u64 = 1_000_000;

    /// Returns the timeout after each of several consecutive round trips. Times are in milliseconds.
    fn timeouts<const N: usize>(round_trips: [u64; N]) -> [u64; N] {
        let mut estimator = Estimator::default();
        let mut now = 0;
        round_trips.map(|round_trip| {
            let sent_at = now;
            now += round_trip * MILLI;
            estimator.raise(now, sent_at, Timing::default());
            estimator.lower(now, sent_at, now - sent_at);
            estimator.timeout(Timing::default()) / MILLI
        })
    }

    #[test]
    fn timeout_doubles_up_to_four_round_trips() {
        assert_eq!(timeouts([600; 5]), [400, 800, 1_600, 2_400, 2_400]);
    }

    #[test]
    fn timeout_is_limited() {
        assert_eq!(timeouts([60_000; 9])[8], 10_000);
        assert_eq!(Estimator::new(u64::MAX).estimate, TIMEOUT_MAX);
    }

    #[test]
    fn timeout_falls_with_early_replies() {
        assert_eq!(timeouts([200, 200, 80, 80]), [400, 800, 797, 795]);
    }

    #[test]
    fn burst_of_late_replies_counts_once() {
        let mut estimator = Estimator::default();
        for sent_at in 0..20 {
            estimator.raise(5_000 * MILLI, sent_at * MILLI, Timing::default());
        }
        assert_eq!(estimator.timeout(Timing::default()), 400 * MILLI);
    }
}
