//! Exponential backoff for the archiver's background work.

use std::time::Duration;

pub(crate) struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    pub fn new(min: Duration, max: Duration) -> Self {
        let next = min;
        Self { min, max, next }
    }

    /// Returns the writer's backoff. If `max_lag` has its default value or a larger one, the
    /// backoff ranges from 0.5 s to 30 s.
    pub fn for_writer(max_lag: Duration) -> Self {
        let unit = max_lag.clamp(Duration::from_millis(10), Duration::from_secs(1));
        Self::new(unit / 2, unit * 30)
    }

    /// Returns the current delay, and doubles the next one.
    pub fn advance(&mut self) -> Duration {
        let delay = self.next;
        self.next = delay.saturating_mul(2).min(self.max);
        delay
    }

    pub fn reset(&mut self) {
        self.next = self.min;
    }
}
