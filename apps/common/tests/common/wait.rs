//! Waits for a condition.

use std::thread;
use std::time::{Duration, Instant};

/// The timeout only detects hangs, so a busy host never reaches it.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Retries `attempt` until it succeeds. Panics with the last error after three minutes.
#[track_caller]
pub fn eventually<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let started_at = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(started_at.elapsed() < TIMEOUT, "{error}"),
        }
        // Back off, because many attempts start a process.
        let backoff = started_at.elapsed() / 4;
        thread::sleep(backoff.clamp(Duration::from_millis(10), Duration::from_millis(100)));
    }
}
