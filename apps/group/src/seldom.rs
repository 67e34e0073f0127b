//! Rate limiting for log messages that clients can trigger at will.

use std::fmt::Arguments;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Logs one kind of message at most once per interval.
#[derive(Debug)]
pub struct Seldom {
    interval: Duration,
    said: Mutex<Option<Instant>>,
}

impl Seldom {
    /// Creates a throttle. The first message is always logged.
    pub const fn every(interval: Duration) -> Self {
        let said = Mutex::new(None);
        Self { interval, said }
    }

    /// Logs `line`, unless another line was logged within the interval.
    pub fn say(&self, line: Arguments<'_>) {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        if said.is_none_or(|said| said.elapsed() > self.interval) {
            *said = Some(Instant::now());
            crate::log!("{line}");
        }
    }
}
