//! Deadlines on the monotonic clock, in nanoseconds.

use std::time::Duration;

use littleraft_core::Now;

/// Returns the monotonic time `duration` after `now`.
pub(crate) fn after(now: Now, duration: Duration) -> u64 {
    let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    now.monotonic.saturating_add(nanos)
}

/// Returns whether there is a deadline and it has passed.
pub(crate) fn is_due(deadline: Option<u64>, now: Now) -> bool {
    deadline.is_some_and(|deadline| deadline <= now.monotonic)
}
