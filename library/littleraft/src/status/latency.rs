//! Tracks network and disk latency.

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft_core::ReplicaId;

/// The window over which the maximum fsync latency is tracked.
const PERIOD: Duration = Duration::from_secs(60);

/// The latency measurements of one replica.
#[derive(Debug, Default)]
pub(crate) struct LatencyTracker {
    /// The round-trip time to each follower, if this replica is the leader.
    pub(crate) round_trips: BTreeMap<ReplicaId, Duration>,
    /// The maximum fsync latency in the current and the previous window, and the start time of the
    /// current window.
    flushes: (Duration, Duration, Option<Duration>),
}

impl LatencyTracker {
    pub(crate) fn flushed(&mut self, now: Duration, time: Duration) {
        let (longest, before, started_at) = &mut self.flushes;
        if now.saturating_sub(*started_at.get_or_insert(now)) >= PERIOD {
            (*before, *longest, *started_at) = (*longest, Duration::ZERO, Some(now));
        }
        *longest = time.max(*longest);
    }

    /// Returns the maximum fsync latency during the last one to two minutes.
    pub(crate) fn flush(&self) -> Duration {
        self.flushes.0.max(self.flushes.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_fsync_expires_after_two_periods() {
        let mut latency = LatencyTracker::default();
        let started_at = Duration::ZERO;
        let maxima = [(0, 300), (1, 2), (2, 2)].map(|(periods, millis)| {
            latency.flushed(started_at + periods * PERIOD, Duration::from_millis(millis));
            latency.flush().as_millis()
        });
        assert_eq!(maxima, [300, 300, 2]);
    }
}
