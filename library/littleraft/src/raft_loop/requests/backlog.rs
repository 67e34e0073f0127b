//! Estimates how long a new proposal would wait for the local state machine.
//!
//! The time per entry is measured only while the state machine is saturated. At low load, that time
//! is dominated by the fixed cost of a batch, and so does not predict how fast a burst is applied.

use std::time::Duration;

use littleraft_core::{ClusterTime, Entry, Instant, Now};

/// The minimum length of a measurement. It is shorter than one slice of the applier, so that each
/// full slice yields a sample.
const WINDOW: Duration = Duration::from_millis(75);
/// The estimate is the median of this many samples, so that one slow command or a pause of the
/// process does not affect it.
const SAMPLES: usize = 7;
/// The age from which a received entry is part of a catch-up rather than of the current load.
const CATCH_UP_AGE: Duration = Duration::from_secs(1);

/// The apply rate and the progress of the local state machine.
#[derive(Default)]
pub(crate) struct Backlog {
    /// Recent samples of the time per entry, oldest first. The samples are initially zero, so that
    /// no proposal is rejected before the first measurements.
    samples: [Duration; SAMPLES],
    time_per_entry: Duration,
    window_start: Instant,
    window_entries: u64,
    /// The index of the last entry that either was in the log at startup or arrived during a
    /// catch-up.
    catch_up_end: u64,
}

impl Backlog {
    /// Creates the estimator of a replica whose log ends at `last` at startup.
    pub(crate) fn new(last: u64) -> Self {
        Self { catch_up_end: last, ..Self::default() }
    }

    /// Records that a batch of entries ending with `entry` was written to the local log.
    pub(crate) fn record_append(&mut self, now: Now, entry: &Entry) {
        if now.cluster - ClusterTime::from_nanos(entry.time) >= CATCH_UP_AGE {
            self.catch_up_end = entry.position.index;
        }
    }

    /// Starts a measurement, because the idle state machine has received work.
    pub(crate) fn start_window(&mut self, now: Now) {
        self.window_start = now.monotonic;
        self.window_entries = 0;
    }

    /// Records that `entries` were applied, how many committed entries remain, and whether the
    /// applier has run out of work.
    pub(crate) fn record_applied(&mut self, now: Now, entries: u64, remaining: u64, is_idle: bool) {
        self.window_entries += entries;
        let elapsed = now.monotonic - self.window_start;
        if self.window_entries == 0 || (!is_idle && elapsed < WINDOW) {
            return;
        }
        let mut sample = elapsed / self.window_entries.try_into().unwrap_or(u32::MAX);
        let is_saturated = elapsed >= WINDOW && remaining >= self.window_entries;
        if !is_saturated {
            sample = sample.min(self.time_per_entry);
        }
        self.samples.rotate_left(1);
        self.samples[SAMPLES - 1] = sample;
        let mut sorted = self.samples;
        sorted.sort_unstable();
        self.time_per_entry = sorted[SAMPLES / 2];
        self.start_window(now);
    }

    /// Estimates how long a request waits if the entries `applied + 1..=last` must be applied
    /// first.
    ///
    /// Entries that are not part of a catch-up are counted twice, as a safety margin. Sustained
    /// overload keeps the backlog at its limit, so without this margin requests would time out
    /// whenever the apply rate drops briefly.
    pub(crate) fn estimate_wait(&self, applied: u64, last: u64) -> Duration {
        let all = last.saturating_sub(applied);
        let recent = last.saturating_sub(applied.max(self.catch_up_end));
        self.time_per_entry.saturating_mul((all + recent).try_into().unwrap_or(u32::MAX))
    }
}
