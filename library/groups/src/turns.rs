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

/// The time from which the next chore of one kind may start.
#[derive(Default)]
struct Pace(Mutex<Instant>);

impl Pace {
    /// Returns the start of a chore, after which the next one waits for its `cost`.
    fn reserve(&self, now: Instant, cost: Duration) -> Instant {
        let mut next = self.0.lock();
        let start = now.max(*next);
        *next = start + cost;
        start
    }
}
