//! Tracks network and disk latency.

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft_core::{Instant, ReplicaId};

/// The window over which the maximum fsync latency is tracked.
const PERIOD: Duration = Duration::from_secs(60);

/// The latency measurements of one replica.
#[derive(Debug, Default)]
pub(crate) struct LatencyTracker {
    /// The round-trip time to each follower, if this replica is the leader.
    pub(crate) round_trips: BTreeMap<ReplicaId, Duration>,
    /// The maximum fsync latency in the current window and in the previous one.
    current_max: Duration,
    previous_max: Duration,
    window_start: Option<Instant>,
}

impl LatencyTracker {
    pub(crate) fn record_sync(&mut self, now: Instant, time: Duration) {
        if now - *self.window_start.get_or_insert(now) >= PERIOD {
            self.previous_max = std::mem::take(&mut self.current_max);
            self.window_start = Some(now);
        }
        self.current_max = self.current_max.max(time);
    }

    /// Returns the maximum fsync latency during the last one to two minutes.
    pub(crate) fn max_sync_latency(&self) -> Duration {
        self.current_max.max(self.previous_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_fsync_expires_after_two_periods() {
        let mut latency = LatencyTracker::default();
        let started_at = Instant::ZERO;
        let maxima = [(0, 300), (1, 2), (2, 2)].map(|(periods, millis)| {
            latency.record_sync(started_at + periods * PERIOD, Duration::from_millis(millis));
            latency.max_sync_latency().as_millis()
        });
        assert_eq!(maxima, [300, 300, 2]);
    }
}
