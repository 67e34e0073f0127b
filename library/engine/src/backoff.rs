//! Exponential backoff.

use std::time::Duration;

/// The delays between the attempts of an operation, which double up to a limit.
#[derive(Clone, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff whose first delay is `min`.
    pub fn new(min: Duration, max: Duration) -> Self {
        let next = min;
        Self { min, max, next }
    }

    /// Returns whether the delay has stopped growing.
    pub fn is_at_limit(&self) -> bool {
        self.next >= self.max
    }

    /// Returns the current delay, and doubles the next one.
    pub fn advance(&mut self) -> Duration {
        let delay = self.next;
        self.next = delay.saturating_mul(2).min(self.max);
        delay
    }

    /// Returns to the first delay.
    pub fn reset(&mut self) {
        self.next = self.min;
    }
}
