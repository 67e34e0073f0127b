//! The cluster time, which the leader writes into entries. State machines use it for timeouts, so
//! it must not follow jumps of the wall clock while the replica runs.

use std::time::Duration;

use littleraft_core::{ClusterTime, Now};

use crate::runtime::host::Clocks;
use crate::runtime::time::to_cluster_time;

/// Limits the rate at which cluster time is slewed toward the wall clock. The correction is at most
/// the elapsed time divided by this value.
const CORRECTION: u32 = 10;
/// The difference between elapsed wall-clock and monotonic time that counts as a jump.
const JUMP: Duration = Duration::from_secs(1);
/// The resolution of `SystemTime` on Windows, in nanoseconds. Timestamps are multiples of it, so
/// that state machines see the same time on every platform.
const RESOLUTION: u64 = 100;

/// The cluster time, which advances at the rate of the monotonic clock.
///
/// At startup, a replica initializes the cluster time from its wall clock. Followers adopt the time
/// in the leader's messages, so that the next leader continues from the same time. A replica that
/// is elected before it receives such a message uses the lowest of its voters' times and its own,
/// so that one wrong wall clock cannot make the cluster time jump.
pub(crate) struct ClusterClock {
    /// The cluster time when the host's clocks showed `at`.
    time: ClusterTime,
    at: Clocks,
    /// The time of the newest entry at startup.
    newest: ClusterTime,
    /// Whether the time is that of a leader.
    is_confirmed: bool,
}

impl ClusterClock {
    /// Starts at the wall-clock time, or at the time of the newest entry if that is later.
    pub(crate) fn new(now: Clocks, newest: ClusterTime) -> Self {
        Self { time: to_cluster_time(now.wall).max(newest), at: now, newest, is_confirmed: false }
    }

    /// Returns the time of the newest entry at startup, if there was one.
    pub(crate) fn newest_entry(&self) -> Option<ClusterTime> {
        (self.newest > ClusterTime::ZERO).then_some(self.newest)
    }

    /// Advances the clock, and returns the new time.
    pub(crate) fn tick(&mut self, now: Clocks) -> Now {
        let elapsed = now.monotonic - self.at.monotonic;
        if !elapsed.is_zero() {
            let wall = to_cluster_time(now.wall);
            self.log_jump(wall, elapsed);
            let time = self.time + elapsed;
            let max_correction = elapsed / CORRECTION;
            self.time = wall.clamp(time - max_correction, time + max_correction);
            self.at = now;
        }
        self.now()
    }

    /// Returns the time of the last tick, rounded for use as a timestamp.
    pub(crate) fn now(&self) -> Now {
        let excess = Duration::from_nanos(self.time.as_nanos() % RESOLUTION);
        Now { cluster: self.time - excess, ..self.exact() }
    }

    /// Returns the time of the last tick.
    pub(crate) fn exact(&self) -> Now {
        Now { monotonic: self.at.monotonic, cluster: self.time }
    }

    /// Adopts the leader's time.
    pub(crate) fn follow(&mut self, leader: ClusterTime) {
        self.time = leader;
        self.confirm();
    }

    /// Records that the time is that of a leader.
    pub(crate) fn confirm(&mut self) {
        self.is_confirmed = true;
    }

    /// Adopts a voter's time if it is lower than one that only the wall clock supports.
    pub(crate) fn doubt(&mut self, voter: ClusterTime) {
        // A new cluster has no lease to protect, and the voter's clock may be decades behind.
        if !self.is_confirmed && self.newest_entry().is_some() {
            self.time = self.time.min(voter.max(self.newest));
        }
    }

    fn log_jump(&self, wall: ClusterTime, elapsed: Duration) {
        let expected = to_cluster_time(self.at.wall) + elapsed;
        let (direction, jump) =
            if wall > expected { ("ahead", wall - expected) } else { ("back", expected - wall) };
        // Allow for drift between the two clocks over a long pause.
        if jump > JUMP + elapsed / 1_000 {
            let seconds = jump.as_secs();
            tracing::warn!(
                "the wall clock has jumped {direction} by {seconds} s; command timestamps will \
                 converge on it by at most 100 ms per second"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use littleraft_core::Instant;

    use super::*;
    use crate::tests::fixture::SECOND;

    const HOUR: Duration = Duration::from_secs(3_600);
    /// The wall-clock time at startup.
    const START: Duration = Duration::from_secs(100 * 3_600);

    /// Returns the clocks after `elapsed`, if the wall clock showed `wall` at startup.
    fn clocks(wall: Duration, elapsed: Duration) -> Clocks {
        Clocks { monotonic: Instant::from_nanos(5) + elapsed, wall: UNIX_EPOCH + wall + elapsed }
    }

    /// Returns the elapsed cluster time after each second, when the wall clock jumps to `wall` at
    /// the start.
    fn times(wall: Duration, seconds: u32) -> Vec<Duration> {
        let mut clock = ClusterClock::new(clocks(START, Duration::ZERO), ClusterTime::ZERO);
        let started_at = clock.now().cluster;
        let tick = |second| clock.tick(clocks(wall, second * SECOND)).cluster - started_at;
        (1..=seconds).map(tick).collect()
    }

    #[test]
    fn wall_clock_jump_is_slewed_at_ten_percent() {
        let tenths = |seconds: u32| seconds * SECOND / 10;
        assert_eq!(times(START, 3), [10, 20, 30].map(tenths));
        assert_eq!(times(START + HOUR, 3), [11, 22, 33].map(tenths));
        assert_eq!(times(START - HOUR, 3), [9, 18, 27].map(tenths));
        let last = times(START + HOUR, 11 * 3_600).pop();
        assert_eq!(last, Some(12 * HOUR), "the clock should converge");
    }

    #[test]
    fn late_voter_lowers_the_time_only_in_a_cluster_with_entries() {
        let now = clocks(START, Duration::ZERO);
        let wall = to_cluster_time(now.wall);
        for (newest, expected) in [(ClusterTime::ZERO, wall), (wall - HOUR, wall - HOUR)] {
            let mut clock = ClusterClock::new(now, newest);
            clock.doubt(wall - 50 * HOUR);
            assert_eq!(clock.now().cluster, expected);
        }
    }

    #[test]
    fn timestamps_are_representable_on_windows() {
        let nanos = Duration::from_nanos;
        assert_eq!(times(START - nanos(1), 1), [SECOND - nanos(100)]);
    }

    #[test]
    fn startup_uses_wall_clock_but_never_goes_backwards() {
        let now = clocks(START, Duration::ZERO);
        let wall = to_cluster_time(now.wall);
        assert_eq!(ClusterClock::new(now, wall - HOUR).tick(now).cluster, wall);
        let mut clock = ClusterClock::new(now, wall + HOUR);
        assert_eq!(clock.tick(now).cluster, wall + HOUR);
        let time = clock.tick(clocks(START, 10 * SECOND)).cluster;
        assert_eq!(time, wall + HOUR + 9 * SECOND, "the clock should keep advancing");
    }
}
