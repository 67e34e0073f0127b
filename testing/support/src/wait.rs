//! Polls for a condition in real time.

use std::fmt::Display;
use std::thread;
use std::time::{Duration, Instant};

/// The timeout only detects hangs, so a busy host never reaches it.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Retries `attempt` until it succeeds. Panics with the last error after three minutes.
#[track_caller]
pub fn eventually<T, E: Display>(mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let started_at = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(started_at.elapsed() < TIMEOUT, "timed out: {error}"),
        }
        thread::sleep(backoff(started_at.elapsed()));
    }
}

/// Like [`eventually`], but waits until `condition` is true. `what` describes it for the panic.
#[track_caller]
pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    until_some(what, || condition().then_some(()));
}

/// Like [`until`], but waits until `find` returns a value.
#[track_caller]
pub fn until_some<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    eventually(|| find().ok_or(what))
}

/// Like [`eventually`], but for an async `attempt`, and on tokio's clock.
#[cfg(feature = "tokio")]
pub async fn eventually_async<T, E: Display>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let started_at = tokio::time::Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(started_at.elapsed() < TIMEOUT, "timed out: {error}"),
        }
        tokio::time::sleep(backoff(started_at.elapsed())).await;
    }
}

/// Returns the delay before the next attempt. It grows, because many attempts start a process.
fn backoff(elapsed: Duration) -> Duration {
    (elapsed / 10).clamp(Duration::from_millis(2), Duration::from_millis(100))
}
