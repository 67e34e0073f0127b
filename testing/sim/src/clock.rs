//! Simulated replica clocks, which start at an arbitrary offset and drift.

use std::time::Duration;

use littleraft_core::Leases;
use littleraft_testing::internal::random::Random;

/// Durations in nanoseconds.
pub(crate) const MICRO: u64 = 1_000;
pub(crate) const MILLI: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1_000_000_000;
pub(crate) const HOUR: u64 = 3_600 * SECOND;

/// A clock with nanosecond resolution.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock {
    pub(crate) offset: u64,
    /// Drift in parts per million. A positive value means that the clock runs fast.
    drift: i64,
}

impl Clock {
    /// Creates a clock with a random drift of at most `drift_max` parts per million in either
    /// direction.
    pub(crate) fn generate(drift_max: u64, random: &mut Random) -> Self {
        let drift = random.between(0, 2 * drift_max) as i64 - drift_max as i64;
        Self { offset: 0, drift }
    }

    /// Returns the clock's reading at simulated time `now`.
    pub(crate) fn read(&self, now: u64) -> u64 {
        let gained = now as i64 * self.drift / 1_000_000;
        self.offset + now.saturating_add_signed(gained)
    }

    /// Returns the simulated time at which the clock reaches `deadline`, or `None` if it never
    /// does.
    pub(crate) fn time_of(&self, deadline: u64) -> Option<u64> {
        let reading = deadline.saturating_sub(self.offset);
        if reading > 1 << 60 {
            return None;
        }
        let rate = 1_000_000 + self.drift;
        Some((u128::from(reading) * 1_000_000 / rate as u128) as u64 + 1)
    }
}

/// Picks the maximum clock drift for a cluster, in parts per million.
pub(crate) fn generate_drift(random: &mut Random) -> u64 {
    random.pick(&[0, 0, 1_000, 20_000])
}

/// Returns lease settings that are safe for this drift. Two clocks can drift in opposite
/// directions, so they diverge at up to twice that rate.
pub(crate) fn leases(drift: u64) -> Leases {
    let max_duration = Duration::from_millis(400);
    Leases { max_duration, drift: max_duration * (2 * drift) as u32 / 1_000_000 }
}
