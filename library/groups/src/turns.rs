//! Spreads the snapshots and the comparisons of all groups over time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_lock::Semaphore;
use futures_util::future::BoxFuture;
use littleraft::internal::{Chore, Host, Turn, Turns};
use littleraft_core::{Instant, ReplicaId};
use parking_lot::Mutex;

/// The minimum time between two comparisons.
const COMPARISON_SPACING: Duration = Duration::from_millis(100);

pub(crate) struct HostTurns {
    host: Arc<dyn Host>,
    concurrent_snapshots: usize,
    /// Saves and each recipient have their own permits, so that a hung host delays no other.
    permits: Mutex<BTreeMap<Option<ReplicaId>, Arc<Semaphore>>>,
    changes: Pace,
    comparisons: Pace,
}

impl HostTurns {
    pub(crate) fn new(host: Arc<dyn Host>, concurrent_snapshots: usize) -> Self {
        let (permits, changes, comparisons) = Default::default();
        Self { host, concurrent_snapshots, permits, changes, comparisons }
    }

    fn permits(&self, recipient: Option<ReplicaId>) -> Option<Arc<Semaphore>> {
        let new = || Semaphore::new(self.concurrent_snapshots).into();
        Some(self.permits.lock().entry(recipient).or_insert_with(new).clone())
    }
}

impl Turns for HostTurns {
    fn take(&self, chore: Chore) -> BoxFuture<'static, Turn> {
        let now = self.host.monotonic();
        let (start, permits) = match chore {
            Chore::Save => (now, self.permits(None)),
            Chore::SaveChanges(cost) => (self.changes.reserve(now, cost), self.permits(None)),
            Chore::Send(to) => (now, self.permits(Some(to))),
            Chore::Compare(cost) => {
                (self.comparisons.reserve(now, cost.max(COMPARISON_SPACING)), None)
            }
        };
        let host = self.host.clone();
        Box::pin(async move {
            if start > now {
                host.sleep_until(start).await;
            }
            Some(Box::new(permits?.acquire_arc().await) as _)
        })
    }
}

/// Shares time equally among the groups that want it, so that a large state delays only itself.
/// It holds the end of each reservation.
#[derive(Default)]
struct Pace(Mutex<Vec<Instant>>);

impl Pace {
    /// Returns when a chore that `cost`s this much time may start.
    fn reserve(&self, now: Instant, cost: Duration) -> Instant {
        let mut ends = self.0.lock();
        ends.retain(|end| *end > now);
        let start = now + cost * ends.len() as u32;
        ends.push(start + cost);
        start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chores_are_spaced_by_their_own_cost() {
        let (pace, now, second) = (Pace::default(), Instant::ZERO, Duration::from_secs(1));
        let starts = [1000, 1, 1].map(|cost| pace.reserve(now, cost * second) - now);
        assert_eq!(starts, [0, 1, 2].map(|seconds| seconds * second));
        assert_eq!(pace.reserve(now + 1000 * second, second), now + 1000 * second);
    }
}
