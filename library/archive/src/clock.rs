//! Translates between cluster time and wall-clock time.
//!
//! Entries and object names use cluster time. When the leader's wall clock jumps, cluster time
//! converges on it by only 0.1 s per second. Users specify wall-clock times, so the writer archives
//! [`ClockSample`]s of both clocks, and readers interpolate between the samples.

use std::iter;
use std::time::SystemTime;

use littleraft::internal::to_unix_nanos;
use minicbor::{Decode, Encode};

use crate::time::{NANOS_PER_SECOND, system_time};

/// The writer archives a sample whenever the offset between the clocks has changed by this much.
/// A larger change between two consecutive samples therefore indicates a clock jump.
const DRIFT_MAX_NANOS: u64 = NANOS_PER_SECOND;
/// The offset below which the clocks are considered in sync again.
const SYNC_TOLERANCE_NANOS: u64 = DRIFT_MAX_NANOS / 10;

/// A simultaneous reading of both clocks, in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct ClockSample {
    #[n(0)]
    pub cluster: u64,
    #[n(1)]
    pub wall: u64,
}

impl ClockSample {
    /// Reads both clocks, and retries if the thread was preempted between the two readings.
    pub fn read(cluster: impl Fn() -> u64, wall: fn() -> SystemTime) -> Self {
        loop {
            let before = to_unix_nanos(wall());
            let cluster = cluster();
            let wall = to_unix_nanos(wall());
            if wall.abs_diff(before) < SYNC_TOLERANCE_NANOS / 2 {
                return Self { cluster, wall };
            }
        }
    }

    /// Returns a sample with an offset of zero.
    pub fn in_sync(time: u64) -> Self {
        Self {
            cluster: time,
            wall: time,
        }
    }

    /// Returns how far the wall clock is ahead of cluster time.
    fn offset(self) -> i128 {
        i128::from(self.wall) - i128::from(self.cluster)
    }

    /// Returns how much the offset differs from that of another sample.
    fn drift(self, other: Self) -> u64 {
        saturate((self.offset() - other.offset()).abs())
    }

    fn wall_at(self, cluster: u64) -> u64 {
        saturate(i128::from(cluster) + self.offset())
    }

    fn cluster_at(self, wall: u64) -> u64 {
        saturate(i128::from(wall) - self.offset())
    }

    /// Returns the sample with the same offset at another cluster time.
    fn moved_to(self, cluster: u64) -> Self {
        let wall = self.wall_at(cluster);
        Self { cluster, wall }
    }
}

fn saturate(value: i128) -> u64 {
    u64::try_from(value.max(0)).unwrap_or(u64::MAX)
}

/// A filter that selects the samples to archive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SampleFilter {
    archived: ClockSample,
    /// The newest sample. Its offset is within [`DRIFT_MAX_NANOS`] of the archived one.
    pub latest: ClockSample,
}

impl SampleFilter {
    /// Creates a filter that resumes from the last archived sample and the sample stored in the
    /// last segment.
    pub fn resume(archived: Option<ClockSample>, latest: ClockSample) -> Self {
        let archived = archived.unwrap_or_default();
        let latest = latest.max(archived);
        Self { archived, latest }
    }

    /// Processes a new clock reading, and returns the samples to archive, if any. The result
    /// includes the previous reading, so that a reader of the archive can determine precisely when
    /// a clock jump occurred.
    pub fn observe(&mut self, mut now: ClockSample) -> Option<[ClockSample; 2]> {
        // After a restart, cluster time can be earlier than the end of the archive.
        now.cluster = now.cluster.max(self.latest.cluster.saturating_add(1));
        let was_in_sync = self.archived.offset() == 0;
        // The two thresholds prevent an offset near one of them from causing many samples.
        let tolerance = if was_in_sync {
            DRIFT_MAX_NANOS
        } else {
            SYNC_TOLERANCE_NANOS
        };
        if now.wall.abs_diff(now.cluster) < tolerance {
            now = ClockSample::in_sync(now.cluster);
        }
        let previous = std::mem::replace(&mut self.latest, now);
        let is_back_in_sync = now.offset() == 0 && !was_in_sync;
        if !is_back_in_sync && now.drift(self.archived) < DRIFT_MAX_NANOS {
            return None;
        }
        self.archived = now;
        Some([previous, now])
    }
}

/// The leader's wall clock over the course of one timeline.
#[derive(Clone, Debug)]
pub struct WallClock {
    /// Ordered by cluster time, and never empty.
    samples: Vec<ClockSample>,
}

/// The result of translating a wall-clock time to cluster time.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Translation {
    /// The time is before or after the range that was searched.
    Outside,
    Unique(u64),
    /// The wall clock showed the requested time at each of these cluster times.
    Repeated(Vec<u64>),
    /// The wall clock jumped over the requested time, or close to it. Contains the cluster times
    /// that may correspond to it.
    Uncertain(Vec<u64>),
}

impl WallClock {
    /// Combines the archived samples with the sample of the last segment.
    pub(crate) fn new(mut samples: Vec<ClockSample>, latest: ClockSample) -> Self {
        samples.push(latest);
        samples.sort();
        samples.dedup();
        Self { samples }
    }

    /// Returns the wall-clock time that corresponds to a cluster time, such as
    /// [`Context::time`](littleraft::Context::time), in nanoseconds since the Unix epoch.
    pub fn at(&self, cluster: u64) -> SystemTime {
        system_time(self.sample_at(cluster).wall)
    }

    fn sample_at(&self, cluster: u64) -> ClockSample {
        let next = self
            .samples
            .partition_point(|sample| sample.cluster <= cluster);
        let from = self.samples[next.saturating_sub(1)];
        match self.samples.get(next) {
            Some(&to) if next > 0 && is_steady(from, to) => {
                let wall = interpolate(cluster, [from.cluster, to.cluster], [from.wall, to.wall]);
                ClockSample { cluster, wall }
            }
            _ => from.moved_to(cluster),
        }
    }

    /// Returns the wall-clock times before and after each jump.
    pub(crate) fn jumps(&self) -> Vec<(SystemTime, SystemTime)> {
        self.samples
            .windows(2)
            .filter(|pair| pair[0].drift(pair[1]) >= DRIFT_MAX_NANOS)
            .map(|pair| (system_time(pair[0].wall), system_time(pair[1].wall)))
            .collect()
    }

    /// Finds the cluster time in `first..=last` at which the wall clock showed `time`.
    pub(crate) fn find(&self, time: SystemTime, first: u64, last: u64) -> Translation {
        let wall = to_unix_nanos(time);
        // The cluster times at which the wall clock reached `wall` at a steady rate.
        let mut exact = Vec::new();
        // The candidates from jumps that started or ended close to `wall`.
        let mut near_jump = Vec::new();
        // The candidates from jumps over `wall`.
        let mut skipped = Vec::new();
        for pair in self.between(first, last).windows(2) {
            let from = pair[0];
            let to = pair[1];
            let is_between = (from.wall..=to.wall).contains(&wall);
            let either_offset = [from.cluster_at(wall), to.cluster_at(wall)];
            if is_steady(from, to) {
                if is_between {
                    let walls = [from.wall, to.wall];
                    exact.push(interpolate(wall, walls, [from.cluster, to.cluster]));
                }
            } else if is_near_jump(wall, from, to) {
                near_jump.extend(either_offset);
            } else if is_between {
                skipped.extend(either_offset);
            }
        }
        if !near_jump.is_empty() {
            return Translation::Uncertain(distinct_times([exact, near_jump].concat()));
        }
        // `skipped` matters only if there is no exact match, because a wall clock that has jumped
        // over a time may later be set back and reach that time normally.
        let exact = distinct_times(exact);
        match exact[..] {
            [] if skipped.is_empty() => Translation::Outside,
            [] => Translation::Uncertain(distinct_times(skipped)),
            [cluster] => Translation::Unique(cluster),
            _ => Translation::Repeated(exact),
        }
    }

    /// Returns the samples that cover a range of cluster time.
    fn between(&self, first: u64, last: u64) -> Vec<ClockSample> {
        let inner = self.samples.iter().copied();
        let inner = inner.filter(|sample| first < sample.cluster && sample.cluster < last);
        // If the clock was jumping at `last`, include the sample after the jump so that the jump is
        // still detected.
        let next = self.samples.partition_point(|sample| sample.cluster < last);
        let end = match self.samples[next.saturating_sub(1)..] {
            [from, to, ..] if next > 0 && !is_steady(from, to) => to,
            _ => self.sample_at(last),
        };
        let start = self.sample_at(first);
        iter::once(start).chain(inner).chain([end]).collect()
    }
}

/// Sorts cluster times, and merges those that are too close for the samples to distinguish.
fn distinct_times(mut times: Vec<u64>) -> Vec<u64> {
    times.sort();
    times.dedup_by(|later, earlier| *later - *earlier < DRIFT_MAX_NANOS / 2);
    times
}

/// Returns whether both clocks ran at about the same rate between two samples.
fn is_steady(from: ClockSample, to: ClockSample) -> bool {
    let drift = from.drift(to);
    let elapsed = to.cluster.saturating_sub(from.cluster);
    drift < DRIFT_MAX_NANOS && drift <= elapsed / 2 + SYNC_TOLERANCE_NANOS
}

/// Returns whether the wall clock may have shown `wall` between two samples that enclose a jump.
fn is_near_jump(wall: u64, from: ClockSample, to: ClockSample) -> bool {
    let elapsed = to.cluster.saturating_sub(from.cluster).max(DRIFT_MAX_NANOS);
    let is_within =
        |distance: Option<u64>| distance.is_some_and(|distance_nanos| distance_nanos <= elapsed);
    is_within(wall.checked_sub(from.wall)) || is_within(to.wall.checked_sub(wall))
}

/// Maps `value` linearly from one interval to another.
fn interpolate(value: u64, from: [u64; 2], to: [u64; 2]) -> u64 {
    let [value, x0, x1, y0, y1] = [value, from[0], from[1], to[0], to[1]].map(i128::from);
    let scaled = (value - x0).saturating_mul(y1 - y0).checked_div(x1 - x0);
    saturate(y0 + scaled.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = NANOS_PER_SECOND;
    const TICK: u64 = SECOND / 2;
    const START: u64 = 1_000_000 * SECOND;
    /// The number of readings next to a repeated period that may be ambiguous too.
    const MARGIN: usize = ticks(2);

    /// Returns the number of readings in a period.
    const fn ticks(seconds: u64) -> usize {
        (seconds * SECOND / TICK) as usize
    }

    /// A leader whose cluster time follows its wall clock as in the library.
    struct Leader {
        now: ClockSample,
        filter: SampleFilter,
        archived: Vec<ClockSample>,
    }

    impl Leader {
        fn new() -> Self {
            let now = ClockSample::in_sync(START);
            Self {
                now,
                filter: SampleFilter::resume(None, now),
                archived: Vec::new(),
            }
        }

        /// Advances the clocks, and returns the readings.
        fn run(&mut self, seconds: u64) -> Vec<ClockSample> {
            let tick = |_| {
                let wall = self.now.wall + TICK;
                let cluster = self.now.cluster + TICK;
                let cluster = wall.clamp(cluster - TICK / 10, cluster + TICK / 10);
                self.now = ClockSample { cluster, wall };
                let samples = self.filter.observe(self.now);
                self.archived.extend(samples.into_iter().flatten());
                self.now
            };
            (0..ticks(seconds)).map(tick).collect()
        }

        fn jump(&mut self, seconds: i64) {
            self.now.wall = self.now.wall.saturating_add_signed(seconds * SECOND as i64);
        }

        fn find(&self, wall: u64) -> Translation {
            let latest = self.filter.latest;
            WallClock::new(self.archived.clone(), latest).find(
                system_time(wall),
                START,
                latest.cluster,
            )
        }

        fn assert_translates(&self, readings: &[ClockSample]) {
            for reading in readings {
                let found = self.find(reading.wall);
                let is_close =
                    |time: u64| time.abs_diff(reading.cluster) <= 2 * SYNC_TOLERANCE_NANOS;
                assert!(
                    matches!(found, Translation::Unique(time) if is_close(time)),
                    "{reading:?}: {found:?}"
                );
            }
        }

        fn is_ambiguous(&self, wall: u64) -> bool {
            matches!(
                self.find(wall),
                Translation::Repeated(_) | Translation::Uncertain(_)
            )
        }
    }

    #[test]
    fn correct_clock_needs_no_samples() {
        let mut leader = Leader::new();
        leader.run(100);
        assert_eq!(leader.archived, []);
        // The resolution of `SystemTime`, in nanoseconds.
        let unit = if cfg!(windows) { 100 } else { 1 };
        let inside = START + 7 * unit;
        assert_eq!(leader.find(inside), Translation::Unique(inside));
        assert_eq!(leader.find(START - unit), Translation::Outside);
        assert_eq!(leader.find(leader.now.wall + unit), Translation::Outside);
    }

    #[test]
    fn times_around_forward_jump_are_translated() {
        let mut leader = Leader::new();
        let before = leader.run(10);
        leader.jump(60);
        let after = leader.run(700);
        // Only the readings directly before and after the jump are uncertain.
        leader.assert_translates(&before[..before.len() - 1]);
        leader.assert_translates(&after[1..]);
        assert!(leader.is_ambiguous(START + 40 * SECOND));
        // Each second of correction archives one pair of samples, as do the jump and its end.
        assert!(leader.archived.len() <= 2 * (60 + 2));
        let end = leader.now.wall;
        assert_eq!(leader.find(end), Translation::Unique(end));
    }

    #[test]
    fn repeated_times_are_ambiguous() {
        let mut leader = Leader::new();
        let before = leader.run(100);
        leader.jump(-60);
        let after = leader.run(700);
        // The wall clock repeats the period from 40 s to 100 s.
        leader.assert_translates(&before[..ticks(40) - MARGIN]);
        assert!(
            after[..ticks(60)]
                .iter()
                .all(|sample| leader.is_ambiguous(sample.wall))
        );
        leader.assert_translates(&after[ticks(60) + MARGIN..]);
    }

    #[test]
    fn brief_jump_into_the_future_does_not_affect_later_times() {
        let mut leader = Leader::new();
        leader.run(10);
        leader.jump(1_000_000);
        leader.run(10);
        leader.jump(-1_000_000);
        let after = leader.run(100);
        leader.assert_translates(&after[1..]);
    }

    #[test]
    fn times_repeated_after_restart_are_ambiguous() {
        let mut leader = Leader::new();
        leader.run(100);
        // After the restart, cluster time resumes from the timestamp of the last entry, which is
        // earlier than the end of the archive.
        leader.now = ClockSample::in_sync(START + 50 * SECOND);
        let after = leader.run(100);
        assert!(
            after[..ticks(50) - 1]
                .iter()
                .all(|sample| leader.is_ambiguous(sample.wall))
        );
        leader.assert_translates(&after[ticks(50) + MARGIN..]);
    }
}
