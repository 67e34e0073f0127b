//! Deadlines, timestamps and backoff. Times are in nanoseconds.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use littleraft_core::Now;

pub(crate) const MILLISECOND: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1_000 * MILLISECOND;

/// The interval between the pings to a responsive member. They also measure round trips, so they
/// must not stay in phase with a periodic CPU quota.
pub(crate) const PING_INTERVAL: Duration = Duration::from_millis(963);

/// Returns the monotonic time `duration` after `now`.
pub(crate) fn after(now: Now, duration: Duration) -> u64 {
    now.monotonic.saturating_add(nanos(duration))
}

/// Returns whether there is a deadline and it has passed.
pub(crate) fn is_due(deadline: Option<u64>, now: Now) -> bool {
    deadline.is_some_and(|deadline| deadline <= now.monotonic)
}

/// Converts a duration, saturating at the end of the range.
pub(crate) fn nanos(duration: Duration) -> u64 {
    duration.as_nanos().try_into().unwrap_or(u64::MAX)
}

/// Converts the log's representation of a time.
pub(crate) fn from_unix_nanos(nanos: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(nanos)
}

/// Converts a time to the log's representation, saturating at both ends of its range.
pub fn to_unix_nanos(time: SystemTime) -> u64 {
    nanos(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// The delays between the attempts of an operation, which double up to a limit.
#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff whose first delay is `min`.
    pub(crate) fn new(min: Duration, max: Duration) -> Self {
        Self { max, next: min }
    }

    /// Returns whether the delay has stopped growing.
    pub(crate) fn is_at_limit(&self) -> bool {
        self.next >= self.max
    }

    /// Returns the current delay, and doubles the next one.
    pub(crate) fn advance(&mut self) -> Duration {
        let delay = self.next;
        self.next = delay.saturating_mul(2).min(self.max);
        delay
    }
}
