//! Lines of the log that clients can cause as often as they like.

use std::fmt::Arguments;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Writes one kind of line to the log, at most once in an interval.
#[derive(Debug)]
pub struct Seldom {
    interval: Duration,
    said: Mutex<Option<Instant>>,
}

impl Seldom {
    /// Creates one that writes its first line at once.
    pub const fn every(interval: Duration) -> Self {
        let said = Mutex::new(None);
        Self { interval, said }
    }

    /// Writes the line, or drops it if another one was written within the interval.
    pub fn say(&self, line: Arguments<'_>) {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        if said.is_none_or(|said| said.elapsed() > self.interval) {
            *said = Some(Instant::now());
            crate::log!("{line}");
        }
    }
}
