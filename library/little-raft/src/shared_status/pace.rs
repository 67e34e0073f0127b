//! How quick networks and disks are, and the timeouts that this allows.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use little_raft_core::{ReplicaId, Timing};

/// An election timeout should be this many times as long as a round trip, so that a late heartbeat starts no election.
const ROUND_TRIPS: u32 = 10;
/// And this many times as long as a flush: a vote waits for one.
const FLUSHES: u32 = 4;
/// The election timeout is this many times as long as the heartbeat interval, as by default.
const HEARTBEATS: u32 = 8;
/// Time in which the longest flush counts.
const PERIOD: Duration = Duration::from_secs(60);
/// Time in which a warning comes once.
const SILENCE: Duration = Duration::from_secs(3_600);

/// The measurements of one replica.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// The round trip to each follower, if this replica leads.
    pub(crate) round_trips: BTreeMap<ReplicaId, Duration>,
    /// The longest flush of this period and of the one before, and when this one began.
    flushes: (Duration, Duration, Option<Instant>),
    warned: Option<Instant>,
}

impl Pace {
    pub(crate) fn flushed(&mut self, now: Instant, time: Duration) {
        let (longest, before, begun) = &mut self.flushes;
        if now.saturating_duration_since(*begun.get_or_insert(now)) >= PERIOD {
            (*before, *longest, *begun) = (*longest, Duration::ZERO, Some(now));
        }
        *longest = time.max(*longest);
    }

    /// The longest flush of the last minute or two.
    pub(crate) fn flush(&self) -> Duration {
        self.flushes.0.max(self.flushes.1)
    }

    /// The shortest timeouts that fit, but not shorter than the defaults.
    pub(crate) fn fitting(&self) -> Timing {
        let trip = self.round_trips.values().max().copied();
        let trip = trip.unwrap_or_default() * ROUND_TRIPS;
        let election = trip.max(self.flush() * FLUSHES);
        let election = election.max(Timing::default().election);
        Timing {
            heartbeat: election / HEARTBEATS,
            election,
        }
    }

    /// Returns what to warn of, if a follower is too far away for these timeouts.
    pub(crate) fn warning(&mut self, now: Instant, timing: Timing) -> Option<String> {
        let furthest = self.round_trips.iter().max_by_key(|(_, time)| **time);
        let (id, time) = furthest.filter(|(_, time)| **time * ROUND_TRIPS > timing.election)?;
        let is_known = |warned: Instant| now.saturating_duration_since(warned) < SILENCE;
        if self.warned.is_some_and(is_known) {
            return None;
        }
        self.warned = Some(now);
        let (set, fitting) = (timing.election, self.fitting().election);
        Some(format!(
            "the election timeout of {set:?} is short: replica {id} answers after {time:?}; {fitting:?} would fit"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    #[test]
    fn timeouts_fit_the_furthest_follower_and_the_slowest_flush() {
        let (mut pace, begun) = (Pace::default(), Instant::now());
        assert_eq!(pace.fitting(), Timing::default());
        pace.round_trips = BTreeMap::from([(ReplicaId(2), MILLI), (ReplicaId(3), 80 * MILLI)]);
        assert_eq!(pace.fitting().election, 800 * MILLI);
        assert_eq!(pace.fitting().heartbeat, 100 * MILLI);
        pace.flushed(begun, 300 * MILLI);
        assert_eq!(pace.fitting().election, 1_200 * MILLI);
        for minute in 1..=2 {
            pace.flushed(begun + minute * PERIOD, 2 * MILLI);
        }
        assert_eq!(pace.flush(), 2 * MILLI, "the slow one was long ago");
    }

    #[test]
    fn short_timeouts_are_told_once_an_hour() {
        let (mut pace, begun) = (Pace::default(), Instant::now());
        pace.round_trips.insert(ReplicaId(2), 39 * MILLI);
        assert_eq!(pace.warning(begun, Timing::default()), None);
        pace.round_trips.insert(ReplicaId(3), 80 * MILLI);
        let warning = pace.warning(begun, Timing::default());
        let warning = warning.expect("it is far");
        let told = "replica 3 answers after 80ms; 800ms would fit";
        assert!(warning.contains(told), "{warning}");
        assert_eq!(pace.warning(begun + MILLI, Timing::default()), None);
        assert!(pace.warning(begun + SILENCE, Timing::default()).is_some());
        assert_eq!(pace.warning(begun + 2 * SILENCE, pace.fitting()), None);
    }
}
