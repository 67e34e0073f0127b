//! The clocks of replicas. A clock shows any time at a start, and runs too fast or too slow.

use std::time::Duration;

use little_raft_core::Leases;

use crate::random::Random;

/// Lengths of time, in nanoseconds.
pub(crate) const MICRO: u64 = 1_000;
pub(crate) const MILLI: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1_000_000_000;
pub(crate) const HOUR: u64 = 3_600 * SECOND;

/// A clock that shows nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock {
    pub(crate) offset: u64,
    /// How much too fast it runs, in millionths.
    drift: i64,
}

impl Clock {
    /// Draws a clock that runs too fast or too slow by at most this, in millionths.
    pub(crate) fn draw(drift_max: u64, random: &mut Random) -> Self {
        let drift = random.between(0, 2 * drift_max) as i64 - drift_max as i64;
        Self { offset: 0, drift }
    }

    /// Returns what the clock shows at this simulated time.
    pub(crate) fn shows(&self, now: u64) -> u64 {
        let gained = now as i64 * self.drift / 1_000_000;
        self.offset + now.saturating_add_signed(gained)
    }

    /// Returns the simulated time at which the clock shows `deadline`, or `u64::MAX` for never.
    pub(crate) fn reaches(&self, deadline: u64) -> u64 {
        let shown = deadline.saturating_sub(self.offset);
        if shown > 1 << 60 {
            return u64::MAX;
        }
        let rate = 1_000_000 + self.drift;
        (u128::from(shown) * 1_000_000 / rate as u128) as u64 + 1
    }
}

/// Draws the greatest error of the clocks in a group, in millionths.
pub(crate) fn draw_drift(random: &mut Random) -> u64 {
    random.pick(&[0, 0, 1_000, 20_000])
}

/// Returns the leases that are safe with such clocks. Two clocks differ by up to twice the error of one.
pub(crate) fn leases(drift: u64) -> Leases {
    let longest = Duration::from_millis(400);
    Leases {
        longest,
        drift: longest * (2 * drift) as u32 / 1_000_000,
    }
}
