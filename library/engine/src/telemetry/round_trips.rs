//! Measures the round-trip time to each follower.

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft_core::ReplicaId;

/// The sampling period in nanoseconds. The minimum round-trip time of each period is reported,
/// because slower replies may include time spent waiting for the follower's disk.
const PERIOD: u64 = 1_000_000_000;

/// The current sampling period of each follower.
#[derive(Default)]
pub(crate) struct RoundTrips(BTreeMap<ReplicaId, Period>);

struct Period {
    start: u64,
    /// The minimum round-trip time so far.
    shortest: u64,
}

impl RoundTrips {
    /// Records a reply to a message that was sent at `sent`. Returns the minimum at the end of each
    /// period.
    pub(crate) fn add(&mut self, now: u64, from: ReplicaId, sent: u64) -> Option<Duration> {
        // Ignore a send time that is zero or in the future, because only a forged message can
        // contain such a time.
        let time = now.checked_sub(sent).filter(|_| sent > 0)?;
        let period = self.0.entry(from).or_insert(Period {
            start: now,
            shortest: time,
        });
        period.shortest = time.min(period.shortest);
        if now - period.start < PERIOD {
            return None;
        }
        let period = self.0.remove(&from)?;
        Some(Duration::from_nanos(period.shortest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimum_per_second_is_reported() {
        let (mut trips, to) = (RoundTrips::default(), ReplicaId(2));
        let started_at = 5 * PERIOD;
        assert_eq!(trips.add(started_at, to, started_at - 700), None);
        assert_eq!(trips.add(started_at + 1_000, to, started_at + 800), None);
        assert_eq!(
            trips.add(started_at + 2_000, to, started_at + 9_000),
            None,
            "forged"
        );
        let end = started_at + PERIOD;
        let shortest = Some(Duration::from_nanos(200));
        assert_eq!(trips.add(end, to, end - 900), shortest);
        assert_eq!(
            trips.add(end, to, end - 900),
            None,
            "a new period should start"
        );
    }
}
