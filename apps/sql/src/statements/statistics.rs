//! Statement statistics for one database on this replica, since startup.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The number of statements, and the duration of the slowest one.
#[derive(Default)]
pub struct Statistics {
    count: AtomicU64,
    slowest_nanos: AtomicU64,
}

impl Statistics {
    /// Runs a statement and records its duration.
    pub fn measure<T>(&self, run: impl FnOnce() -> T) -> T {
        let started_at = Instant::now();
        let result = run();
        let nanos = started_at.elapsed().as_nanos() as u64;
        self.slowest_nanos.fetch_max(nanos, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
        result
    }

    /// Returns the number of executed statements.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the duration of the slowest statement.
    pub fn slowest(&self) -> Duration {
        Duration::from_nanos(self.slowest_nanos.load(Ordering::Relaxed))
    }
}
