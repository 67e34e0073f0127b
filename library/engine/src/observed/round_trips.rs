//! How far away the followers are.

use std::collections::BTreeMap;
use std::time::Duration;

use little_raft_core::ReplicaId;

/// A follower is judged by its shortest answer in this time, in nanoseconds. The others may have waited for its disk.
const PERIOD: u64 = 1_000_000_000;

/// For each follower: when its period began, and its shortest answer since then.
#[derive(Default)]
pub(crate) struct RoundTrips(BTreeMap<ReplicaId, (u64, u64)>);

impl RoundTrips {
    /// Takes in an answer to a message that was sent then. Gives the shortest answer of a period at its end.
    pub(crate) fn add(&mut self, now: u64, from: ReplicaId, sent: u64) -> Option<Duration> {
        // Only a forged answer names a time to come, or the beginning of time.
        let time = now.checked_sub(sent).filter(|_| sent > 0)?;
        let (begun, shortest) = self.0.entry(from).or_insert((now, time));
        *shortest = time.min(*shortest);
        if now - *begun < PERIOD {
            return None;
        }
        let (_, shortest) = self.0.remove(&from)?;
        Some(Duration::from_nanos(shortest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_answer_of_a_second_counts() {
        let (mut trips, to) = (RoundTrips::default(), ReplicaId(2));
        let begun = 5 * PERIOD;
        assert_eq!(trips.add(begun, to, begun - 700), None);
        assert_eq!(trips.add(begun + 1_000, to, begun + 800), None);
        assert_eq!(trips.add(begun + 2_000, to, begun + 9_000), None, "forged");
        let end = begun + PERIOD;
        let shortest = Some(Duration::from_nanos(200));
        assert_eq!(trips.add(end, to, end - 900), shortest);
        assert_eq!(trips.add(end, to, end - 900), None, "the next begins");
    }
}
