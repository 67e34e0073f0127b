//! Deadlines, timestamps and backoff.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use littleraft_core::{ClusterTime, Instant, Now};

/// The longest interval between the pings to a responsive member.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(1);
/// How long a sole, restored or recovered member waits for a ping before it starts a cluster.
pub(crate) const PING_DELAY: Duration = PING_INTERVAL.saturating_mul(2);

/// Returns whether there is a deadline and it has passed.
pub(crate) fn is_due(deadline: Option<Instant>, now: Now) -> bool {
    deadline.is_some_and(|deadline| deadline <= now.monotonic)
}

/// Converts a cluster time to the type that applications see.
pub(crate) fn to_system_time(time: ClusterTime) -> SystemTime {
    UNIX_EPOCH + (time - ClusterTime::ZERO)
}

/// Converts a time to cluster time, saturating at both ends of its range.
pub fn to_cluster_time(time: SystemTime) -> ClusterTime {
    ClusterTime::ZERO + time.duration_since(UNIX_EPOCH).unwrap_or_default()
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
