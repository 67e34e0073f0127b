//! Tracks network and disk latency, and derives recommended timeouts from it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use little_raft_core::{ReplicaId, Timing};

/// The minimum election timeout, as a multiple of the round-trip time. The margin prevents a late
/// heartbeat from triggering an election.
const ROUND_TRIPS: u32 = 10;
/// The minimum election timeout, as a multiple of the fsync latency, because each vote requires an
/// fsync.
const FLUSHES: u32 = 4;
/// The ratio of the election timeout to the heartbeat interval, as in the defaults.
const HEARTBEATS: u32 = 8;
/// The window over which the maximum fsync latency is tracked.
const PERIOD: Duration = Duration::from_secs(60);
/// The minimum interval between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(3_600);

/// The latency measurements of one replica.
#[derive(Debug, Default)]
pub(crate) struct LatencyTracker {
    /// The round-trip time to each follower, if this replica is the leader.
    pub(crate) round_trips: BTreeMap<ReplicaId, Duration>,
    /// The maximum fsync latency in the current and the previous window, and the start time of the
    /// current window.
    flushes: (Duration, Duration, Option<Instant>),
    warned: Option<Instant>,
}

impl LatencyTracker {
    pub(crate) fn flushed(&mut self, now: Instant, time: Duration) {
        let (longest, before, begun) = &mut self.flushes;
        if now.saturating_duration_since(*begun.get_or_insert(now)) >= PERIOD {
            (*before, *longest, *begun) = (*longest, Duration::ZERO, Some(now));
        }
        *longest = time.max(*longest);
    }

    /// Returns the maximum fsync latency during the last one to two minutes.
    pub(crate) fn flush(&self) -> Duration {
        self.flushes.0.max(self.flushes.1)
    }

    /// Returns the shortest timeouts that suit the measured latencies. The result is never shorter
    /// than the defaults.
    pub(crate) fn recommended(&self) -> Timing {
        let trip = self.round_trips.values().max().copied();
        let trip = trip.unwrap_or_default() * ROUND_TRIPS;
        let election = trip.max(self.flush() * FLUSHES);
        let election = election.max(Timing::default().election);
        Timing {
            heartbeat: election / HEARTBEATS,
            election,
        }
    }

    /// Returns a warning if a follower's round-trip time is too long for these timeouts.
    pub(crate) fn warning(&mut self, now: Instant, timing: Timing) -> Option<String> {
        let furthest = self.round_trips.iter().max_by_key(|(_, time)| **time);
        let (id, time) = furthest.filter(|(_, time)| **time * ROUND_TRIPS > timing.election)?;
        let is_known = |warned: Instant| now.saturating_duration_since(warned) < WARNING_INTERVAL;
        if self.warned.is_some_and(is_known) {
            return None;
        }
        self.warned = Some(now);
        let (set, recommended) = (timing.election, self.recommended().election);
        Some(format!(
            "election timeout of {set:?} is too short: round trip to replica {id} takes {time:?}; \
             use at least {recommended:?}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    #[test]
    fn timeouts_cover_slowest_round_trip_and_fsync() {
        let (mut latency, begun) = (LatencyTracker::default(), Instant::now());
        assert_eq!(latency.recommended(), Timing::default());
        latency.round_trips = BTreeMap::from([(ReplicaId(2), MILLI), (ReplicaId(3), 80 * MILLI)]);
        assert_eq!(latency.recommended().election, 800 * MILLI);
        assert_eq!(latency.recommended().heartbeat, 100 * MILLI);
        latency.flushed(begun, 300 * MILLI);
        assert_eq!(latency.recommended().election, 1_200 * MILLI);
        for minute in 1..=2 {
            latency.flushed(begun + minute * PERIOD, 2 * MILLI);
        }
        assert_eq!(
            latency.flush(),
            2 * MILLI,
            "the slow fsync should have expired"
        );
    }

    #[test]
    fn short_timeout_warning_is_logged_once_per_hour() {
        let (mut latency, begun) = (LatencyTracker::default(), Instant::now());
        latency.round_trips.insert(ReplicaId(2), 39 * MILLI);
        assert_eq!(latency.warning(begun, Timing::default()), None);
        latency.round_trips.insert(ReplicaId(3), 80 * MILLI);
        let warning = latency.warning(begun, Timing::default());
        let warning = warning.expect("slow follower should cause a warning");
        let told = "round trip to replica 3 takes 80ms; use at least 800ms";
        assert!(warning.contains(told), "{warning}");
        assert_eq!(latency.warning(begun + MILLI, Timing::default()), None);
        assert!(
            latency
                .warning(begun + WARNING_INTERVAL, Timing::default())
                .is_some()
        );
        assert_eq!(
            latency.warning(begun + 2 * WARNING_INTERVAL, latency.recommended()),
            None
        );
    }
}
