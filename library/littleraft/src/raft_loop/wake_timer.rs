//! The leader's timer that fires the state machine's timer on all replicas.

use std::time::Duration;

use bytes::Bytes;
use littleraft_core::{ClusterTime, EntryKind, Instant};

use crate::raft_loop::shared_core::Core;
use crate::workers::ApplyProgress;

/// The delay before a wake-up is proposed again. The earlier one may be lost, or just not applied
/// yet.
const WAKE_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The minimum interval between two wake-ups, so that many close deadlines share one entry.
const WAKE_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct WakeTimer {
    last_wake: Option<ProposedWake>,
}

#[derive(Clone, Copy)]
struct ProposedWake {
    deadline: ClusterTime,
    proposed_at: Instant,
    /// The time that the entry carries.
    time: ClusterTime,
}

impl WakeTimer {
    pub(super) fn propose_wake(&mut self, core: &mut Core, applied: &ApplyProgress) {
        let (proposed_at, time) = (core.now.monotonic, core.now.cluster);
        self.last_wake =
            applied.next_deadline.map(|deadline| ProposedWake { deadline, proposed_at, time });
        // The entry carries the current time to all replicas.
        core.propose_internal(EntryKind::Wake, Bytes::new());
    }

    /// Returns when the leader fires the state machine's timer.
    pub(super) fn wake_at(&self, core: &Core, applied: &ApplyProgress) -> Option<Instant> {
        let deadline = applied.next_deadline.filter(|_| core.is_leader())?;
        let due = core.now.monotonic + (deadline - core.now.cluster);
        Some(match self.last_wake {
            Some(last) if deadline == last.deadline => due.max(last.proposed_at + WAKE_RETRY_DELAY),
            Some(last) if deadline > last.time => due.max(last.proposed_at + WAKE_INTERVAL),
            // A state machine that handles one deadline per call must not fall behind.
            _ => due,
        })
    }
}
