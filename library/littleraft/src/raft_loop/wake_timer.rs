//! The leader's timer that fires the state machine's timer on all replicas.

use std::time::Duration;

use bytes::Bytes;
use littleraft_core::{ClusterTime, EntryKind, Instant};

use crate::raft_loop::shared_core::Core;
use crate::workers::ApplyProgress;

/// The delay before a wake-up is proposed again. The earlier one may be lost, or just not applied
/// yet.
const WAKE_RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct WakeTimer {
    last_wake: Option<ProposedWake>,
}

#[derive(Clone, Copy)]
struct ProposedWake {
    cluster_time: ClusterTime,
    /// When the wake-up may be proposed again.
    retry_at: Instant,
}

impl WakeTimer {
    pub(super) fn propose_wake(&mut self, core: &mut Core, applied: &ApplyProgress) {
        let retry_at = core.now.monotonic + WAKE_RETRY_DELAY;
        self.last_wake =
            applied.next_deadline.map(|cluster_time| ProposedWake { cluster_time, retry_at });
        // The entry carries the current time to all replicas.
        core.propose_internal(EntryKind::Wake, Bytes::new());
    }

    /// Returns when the leader fires the state machine's timer.
    pub(super) fn wake_at(&self, core: &Core, applied: &ApplyProgress) -> Option<Instant> {
        let cluster_time = applied.next_deadline.filter(|_| core.is_leader())?;
        let due = core.now.monotonic + (cluster_time - core.now.cluster);
        let proposed = self.last_wake.filter(|wake| wake.cluster_time == cluster_time);
        Some(proposed.map_or(due, |wake| due.max(wake.retry_at)))
    }
}
