//! The cluster time, which the leader writes into entries. State machines use it for timeouts, so
//! it must not follow jumps of the wall clock.

use littleraft_core::Now;

use crate::runtime::time::SECOND;

/// Limits the rate at which cluster time is slewed toward the wall clock. The correction is at most
/// the elapsed time divided by this value.
const CORRECTION: u64 = 10;
/// The difference between elapsed wall-clock and monotonic time that counts as a jump.
const JUMP: u64 = SECOND;
/// The resolution of `SystemTime` on Windows, in nanoseconds. Timestamps are multiples of it, so
/// that state machines see the same time on every platform.
const RESOLUTION: u64 = 100;

/// The cluster time, which advances at the rate of the monotonic clock.
///
/// At startup, a replica initializes the cluster time from its wall clock. Followers adopt the time
/// in the leader's messages, so that the next leader continues from the same time. The cluster time
/// is therefore only reset to the wall clock when the whole cluster restarts.
pub(crate) struct ClusterClock {
    /// The cluster time in nanoseconds since the Unix epoch. `at` holds the wall-clock and
    /// monotonic times at the same instant.
    time: u64,
    at: Now,
}

impl ClusterClock {
    /// Starts at the wall-clock time, or at the time of the newest entry if that is later.
    pub(crate) fn new(now: Now, newest: u64) -> Self {
        Self { time: now.wall.max(newest), at: now }
    }

    /// Advances the clock, and returns `now` with cluster time in place of the wall clock.
    pub(crate) fn tick(&mut self, now: Now) -> Now {
        let elapsed = now.monotonic.saturating_sub(self.at.monotonic);
        if elapsed > 0 {
            self.log_jump(now, elapsed);
            let time = self.time.saturating_add(elapsed);
            let max_correction = elapsed / CORRECTION;
            self.time = now.wall.clamp(time - max_correction, time.saturating_add(max_correction));
            self.at = now;
        }
        Now { wall: self.time - self.time % RESOLUTION, ..now }
    }

    /// Returns the offset of cluster time from the monotonic clock, in nanoseconds.
    pub(crate) fn ahead(&self) -> u64 {
        self.time.wrapping_sub(self.at.monotonic)
    }

    /// Adopts the leader's time.
    pub(crate) fn follow(&mut self, leader: u64) {
        self.time = leader;
    }

    fn log_jump(&self, now: Now, elapsed: u64) {
        let expected = self.at.wall.saturating_add(elapsed);
        let jump = now.wall.abs_diff(expected);
        // Allow for drift between the two clocks over a long pause.
        if jump > JUMP + elapsed / 1_000 {
            let direction = if now.wall > expected { "ahead" } else { "back" };
            let seconds = jump / SECOND;
            tracing::warn!(
                "the wall clock has jumped {direction} by {seconds} s; command timestamps will \
                 converge on it by at most 100 ms per second"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600 * SECOND;

    /// Returns the cluster time after each second, when the wall clock jumps by `offset` at the
    /// start.
    fn times(offset: i64, seconds: u64) -> Vec<u64> {
        let started_at = Now { monotonic: 5, wall: 100 * HOUR };
        let mut clock = ClusterClock::new(started_at, 0);
        let after = |second: u64| Now {
            monotonic: started_at.monotonic + second * SECOND,
            wall: (started_at.wall + second * SECOND).saturating_add_signed(offset),
        };
        let times = (1..=seconds).map(|second| clock.tick(after(second)).wall - started_at.wall);
        times.collect()
    }

    #[test]
    fn wall_clock_jump_is_slewed_at_ten_percent() {
        let tenths = |seconds: u64| seconds * SECOND / 10;
        assert_eq!(times(0, 3), [10, 20, 30].map(tenths));
        assert_eq!(times(HOUR as i64, 3), [11, 22, 33].map(tenths));
        assert_eq!(times(-(HOUR as i64), 3), [9, 18, 27].map(tenths));
        let last = times(HOUR as i64, 11 * 3_600).pop();
        assert_eq!(last, Some(12 * HOUR), "the clock should converge");
    }

    #[test]
    fn timestamps_are_representable_on_windows() {
        assert_eq!(times(-1, 1), [SECOND - 100]);
    }

    #[test]
    fn startup_uses_wall_clock_but_never_goes_backwards() {
        let now = Now { monotonic: 5, wall: 100 * HOUR };
        assert_eq!(ClusterClock::new(now, HOUR).tick(now).wall, 100 * HOUR);
        let mut clock = ClusterClock::new(now, 101 * HOUR);
        assert_eq!(clock.tick(now).wall, 101 * HOUR);
        let later = Now { monotonic: now.monotonic + 10 * SECOND, wall: now.wall + 10 * SECOND };
        let time = clock.tick(later).wall;
        assert_eq!(time, 101 * HOUR + 9 * SECOND, "the clock should keep advancing");
    }
}
