//! Rate limiting for log messages that clients can trigger at will.

use std::fmt::Arguments;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Logs one kind of message at most once per interval.
#[derive(Debug)]
pub struct LogThrottle {
    interval: Duration,
    last_logged: Mutex<Option<Instant>>,
}

impl LogThrottle {
    /// Creates a throttle. The first message is always logged.
    pub const fn every(interval: Duration) -> Self {
        let last_logged = Mutex::new(None);
        Self {
            interval,
            last_logged,
        }
    }

    /// Logs `line`, unless another line was logged within the interval.
    pub fn emit(&self, line: Arguments<'_>) {
        let mut last_logged = self.last_logged.lock();
        if last_logged.is_none_or(|last_logged| last_logged.elapsed() > self.interval) {
            *last_logged = Some(Instant::now());
            crate::log!("{line}");
        }
    }
}
