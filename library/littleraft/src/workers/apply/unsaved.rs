//! Limits how long a change of a state in memory exists only in the log.
//!
//! The next start may be that of a release whose `apply` gives the logged commands another meaning.
//! A snapshot therefore follows each change soon, and precedes a graceful stop.

use std::sync::{Arc, Weak};
use std::time::Duration;

use littleraft_core::Instant;

/// The minimum time between a change and its snapshot.
const DELAY_MIN: Duration = Duration::from_secs(5);
/// The minimum delay after a failed snapshot, because the next one will probably fail too.
const DELAY_AFTER_FAILURE: Duration = Duration::from_secs(60);
/// The budget of a process for these snapshots: the time between two, and the rate of writing.
const DELAY_PER_SNAPSHOT: Duration = Duration::from_millis(50);
const BYTES_PER_SECOND: f64 = (256 << 10) as f64;

/// The time that a stopping replica has for its snapshot. Docker kills a process after 10 s.
pub(super) const STOP_TIME_MAX: Duration = Duration::from_secs(5);
/// The size of the largest state that is expected to be saved within that time.
pub(super) const STOP_BYTES_MAX: usize = 256 << 20;

/// The changes that no snapshot includes yet.
pub(super) struct UnsavedChanges {
    /// The index of the last change that has been recorded.
    last: u64,
    /// Counts the replicas of the process that have unsaved changes, plus one.
    process: Weak<()>,
    /// When their snapshot is due, and this replica's reference in that count.
    waiting: Option<(Instant, Option<Arc<()>>)>,
}

impl UnsavedChanges {
    /// `process` is set if other replicas share this one's disk.
    pub(super) fn new(process: Option<&Arc<()>>) -> Self {
        Self { last: 0, process: process.map(Arc::downgrade).unwrap_or_default(), waiting: None }
    }

    /// Records the index of the last change of a state of about `bytes`.
    pub(super) fn record(&mut self, index: u64, bytes: usize, has_failed: bool, now: Instant) {
        if index > self.last && self.waiting.is_none() {
            let replicas = self.process.strong_count().max(1);
            let min = if has_failed { DELAY_AFTER_FAILURE } else { DELAY_MIN };
            self.waiting = Some((now + delay(bytes, replicas).max(min), self.process.upgrade()));
        }
        self.last = index;
    }

    /// Returns when a snapshot is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.as_ref().map(|(deadline, _)| *deadline)
    }

    /// Records that a snapshot includes all changes so far.
    pub(super) fn clear(&mut self) {
        self.waiting = None;
    }
}

/// Returns the delay with which this many `replicas` stay within the budget of their process.
fn delay(bytes: usize, replicas: usize) -> Duration {
    let own = DELAY_PER_SNAPSHOT + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND);
    own * replicas as u32
}
