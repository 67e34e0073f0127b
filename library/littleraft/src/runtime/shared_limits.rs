//! The limits that the replicas of one process share, if `littleraft-groups` runs them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::BoxFuture;
use littleraft_core::{Instant, ReplicaId};
use parking_lot::Mutex;

/// The size up to which a queue may always grow, so that small requests never depend on the others.
const GUARANTEED_BYTES: usize = 16 << 10;

/// Allows one snapshot to be saved or sent, until it is dropped.
pub type SnapshotPermit = Box<dyn Send>;

/// The limits of a process, which apply in addition to those of each replica.
pub struct SharedLimits {
    /// The memory of pending commands and reads.
    pub requests: Arc<Budget>,
    /// The memory of received messages. It is separate, because requests wait for messages.
    pub messages: Arc<Budget>,
    /// Waits until a snapshot may be sent to this replica or, with `None`, be saved.
    pub snapshot_permit:
        Box<dyn Fn(Option<ReplicaId>) -> BoxFuture<'static, SnapshotPermit> + Send + Sync>,
    /// Each replica holds a clone while it has unsaved changes, so that they can share a budget.
    pub unsaved: Arc<()>,
    /// The earliest time at which another leader may start a comparison of its replicas.
    pub next_comparison: Mutex<Instant>,
}
littleraft_core::impl_debug!(SharedLimits { requests, messages });

/// Memory for several queues. A queue may only grow while it is smaller than the free memory, so
/// that a full queue leaves as much room for the others (dynamic thresholds).
#[derive(Debug)]
pub struct Budget {
    max_bytes: usize,
    used: AtomicUsize,
}

impl Budget {
    /// Creates an unused budget.
    pub fn new(max_bytes: usize) -> Arc<Self> {
        Arc::new(Self { max_bytes, used: AtomicUsize::new(0) })
    }

    /// Counts an item, and returns whether a queue that already has `queued` bytes may take it.
    pub(super) fn add(&self, queued: usize, bytes: usize) -> bool {
        let used = self.used.fetch_add(bytes, Ordering::Relaxed);
        queued < self.max_bytes.saturating_sub(used) || queued + bytes <= GUARANTEED_BYTES
    }

    pub(super) fn remove(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}
