//! The time that a leader writes into entries. State machines base timeouts on it, so it must not follow a wall clock that
//! jumps.

use little_raft_core::Now;

/// The group's time is drawn towards the wall clock by at most this part of the time that passes.
const CORRECTION: u64 = 10;
/// The wall clock has jumped if it has moved by so many nanoseconds more or less than the monotonic clock.
const JUMP: u64 = 1_000_000_000;

/// The group's time. It goes at the pace of the monotonic clock.
///
/// A replica begins with its wall clock. Followers take over the leader's time with its messages, so that the next leader goes on
/// from there. Only if the whole group starts does the wall clock count as it is.
pub(crate) struct GroupClock {
    /// The group's time, in nanoseconds since 1970, and both clocks when it was that time.
    time: u64,
    at: Now,
}

impl GroupClock {
    /// The time goes on from that of the newest entry, if the wall clock is behind it.
    pub(crate) fn new(now: Now, newest: u64) -> Self {
        Self {
            time: now.wall.max(newest),
            at: now,
        }
    }

    /// Gives the present time, with the group's time in place of the wall clock.
    pub(crate) fn tick(&mut self, now: Now) -> Now {
        let passed = now.monotonic.saturating_sub(self.at.monotonic);
        if passed > 0 {
            self.notice_jump(now, passed);
            let (time, most) = (self.time.saturating_add(passed), passed / CORRECTION);
            self.time = now.wall.clamp(time - most, time.saturating_add(most));
            self.at = now;
        }
        Now {
            wall: self.time,
            ..now
        }
    }

    /// How far the group's time is ahead of the monotonic clock, in nanoseconds.
    pub(crate) fn ahead(&self) -> u64 {
        self.time.wrapping_sub(self.at.monotonic)
    }

    /// Takes over the time of the leader.
    pub(crate) fn follow(&mut self, leader: u64) {
        self.time = leader;
    }

    fn notice_jump(&self, now: Now, passed: u64) {
        let expected = self.at.wall.saturating_add(passed);
        let jump = now.wall.abs_diff(expected);
        // In a long pause, the two clocks may drift apart a little.
        if jump > JUMP + passed / 1_000 {
            let way = if now.wall > expected { "ahead" } else { "back" };
            let seconds = jump / 1_000_000_000;
            tracing::warn!(
                "the wall clock has jumped {way} by {seconds} s; the times of commands follow slowly, by a tenth of the time \
                 that passes"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const HOUR: u64 = 3_600 * SECOND;

    /// The group's time after each second, for a wall clock that is off by so much from the beginning on.
    fn times(offset: i64, seconds: u64) -> Vec<u64> {
        let begun = Now {
            monotonic: 5,
            wall: 100 * HOUR,
        };
        let mut clock = GroupClock::new(begun, 0);
        let after = |second: u64| Now {
            monotonic: begun.monotonic + second * SECOND,
            wall: (begun.wall + second * SECOND).saturating_add_signed(offset),
        };
        let times = (1..=seconds).map(|second| clock.tick(after(second)).wall - begun.wall);
        times.collect()
    }

    #[test]
    fn a_jump_of_the_wall_clock_is_followed_by_a_tenth_of_the_time_that_passes() {
        let tenths = |seconds: u64| seconds * SECOND / 10;
        assert_eq!(times(0, 3), [10, 20, 30].map(tenths));
        assert_eq!(times(HOUR as i64, 3), [11, 22, 33].map(tenths));
        assert_eq!(times(-(HOUR as i64), 3), [9, 18, 27].map(tenths));
        let last = times(HOUR as i64, 11 * 3_600).pop();
        assert_eq!(last, Some(12 * HOUR), "it gets there");
    }

    #[test]
    fn a_group_that_starts_takes_the_wall_clock_but_never_goes_back() {
        let now = Now {
            monotonic: 5,
            wall: 100 * HOUR,
        };
        assert_eq!(GroupClock::new(now, HOUR).tick(now).wall, 100 * HOUR);
        let mut clock = GroupClock::new(now, 101 * HOUR);
        assert_eq!(clock.tick(now).wall, 101 * HOUR);
        let later = Now {
            monotonic: now.monotonic + 10 * SECOND,
            wall: now.wall + 10 * SECOND,
        };
        let time = clock.tick(later).wall;
        assert_eq!(time, 101 * HOUR + 9 * SECOND, "nor does it stand still");
    }
}
