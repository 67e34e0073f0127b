//! Limits how long a change of a state in memory exists only in the log.
//!
//! The next start may be that of a release whose `apply` gives the logged commands another meaning.
//! A snapshot therefore follows each change, within a budget, and precedes a graceful stop.

use std::time::Duration;

use littleraft_core::Instant;

/// The minimum time between a change and its snapshot.
const DELAY_MIN: Duration = Duration::from_secs(5);
/// The minimum delay after a failed snapshot, because the next one will probably fail too.
const DELAY_AFTER_FAILURE: Duration = Duration::from_secs(60);
/// The delay is at least this many times the duration of the last snapshot.
const DURATION_FACTOR: u32 = 20;
/// The budget of a process for these snapshots: the time between two, and the rate of writing. With
/// the staggering of the replicas, that is less than 1 GiB a day.
const DELAY_PER_SNAPSHOT: Duration = Duration::from_millis(50);
const BYTES_PER_SECOND: f64 = (8 << 10) as f64;

/// The time that a stopping replica has for its snapshot. Docker kills a process after 10 s.
pub(super) const STOP_TIME_MAX: Duration = Duration::from_secs(5);
/// The size of the largest state that is expected to be saved within that time.
pub(super) const STOP_BYTES_MAX: usize = 256 << 20;

/// The changes that no snapshot includes yet.
pub(super) struct UnsavedChanges {
    /// The index of the last change that has been recorded.
    last: u64,
    /// The time of the first unsaved change.
    since: Option<Instant>,
    /// The delay that the outcome of the last snapshot requires.
    min_delay: Duration,
}

impl UnsavedChanges {
    pub(super) fn new() -> Self {
        Self { last: 0, since: None, min_delay: DELAY_MIN }
    }

    /// Records the index of the last change, and returns whether it is the first unsaved one.
    pub(super) fn record_change(&mut self, index: u64, now: impl FnOnce() -> Instant) -> bool {
        let is_first = index > self.last && self.since.is_none();
        if is_first {
            self.since = Some(now());
        }
        self.last = index;
        is_first
    }

    /// Records the duration of a snapshot, or `None` if it has failed.
    pub(super) fn record_snapshot(&mut self, duration: Option<Duration>) {
        let delay = duration.map_or(DELAY_AFTER_FAILURE, |duration| DURATION_FACTOR * duration);
        self.min_delay = delay.max(DELAY_MIN);
    }

    /// Records that a snapshot includes all changes so far.
    pub(super) fn clear(&mut self) {
        self.since = None;
    }

    /// Returns the time of the first unsaved change, and the delay for a state of `bytes`.
    pub(super) fn delay(&self, bytes: usize) -> Option<(Instant, Duration)> {
        Some((self.since?, self.min_delay.max(cost(bytes))))
    }
}

/// Returns the time for which a snapshot of `bytes` uses up the budget.
pub(super) fn cost(bytes: usize) -> Duration {
    DELAY_PER_SNAPSHOT + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND)
}
