//! Timestamps and durations, in milliseconds.

use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

/// Returns the current time as the timestamp of a frame or an event, in milliseconds since the Unix
/// epoch. The result is strictly increasing, even if the system clock goes backward.
pub fn now() -> f64 {
    static LAST: Mutex<f64> = Mutex::new(0.0);
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let time = millis(since_epoch.unwrap_or_default());
    let mut last = LAST.lock();
    *last = time.max(*last + 0.001);
    *last
}

pub fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
