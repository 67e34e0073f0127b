//! The virtual time that a host's work takes, in addition to the delay before each poll of a task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use littleraft::internal::Work;
use littleraft_testing::internal::random::Random;
use parking_lot::Mutex;

use crate::clock::MILLI;

/// The limit for the duration of each kind of work on a slow host, in nanoseconds.
const SLOW_MAX: [(Work, u64); 4] = [
    (Work::Apply, 5 * MILLI),
    (Work::Commit, 100 * MILLI),
    (Work::WriteSnapshot, 1_000 * MILLI),
    (Work::StageSnapshot, 1_000 * MILLI),
];

/// The duration of each kind of work, in nanoseconds. A host shares it with its processes.
#[derive(Clone, Default)]
pub(crate) struct WorkDurations(Arc<Mutex<BTreeMap<Work, u64>>>);

impl WorkDurations {
    pub(crate) fn get(&self, work: Work) -> Duration {
        Duration::from_nanos(self.0.lock().get(&work).copied().unwrap_or(0))
    }

    /// Replaces all durations. Work that is not listed takes no time.
    pub(crate) fn set(&self, durations: impl IntoIterator<Item = (Work, u64)>) {
        *self.0.lock() = durations.into_iter().collect();
    }

    /// Makes all work slow.
    pub(crate) fn randomize(&self, random: &mut Random) {
        self.set(SLOW_MAX.map(|(work, max)| (work, random.below(max))));
    }
}
