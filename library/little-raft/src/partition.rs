//! A simulated network partition, for tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A simulated network partition between a replica and its peers. See
/// [`Builder::partition`](crate::Builder::partition).
///
/// The replica is initially connected. While it is partitioned, all Raft messages to and from it
/// are dropped, but clients can still reach it.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    is_cut_off: Arc<AtomicBool>,
}

impl Partition {
    /// Disconnects the replica from its peers.
    pub fn cut_off(&self) {
        self.is_cut_off.store(true, Ordering::Relaxed);
    }

    /// Reconnects the replica.
    pub fn heal(&self) {
        self.is_cut_off.store(false, Ordering::Relaxed);
    }

    /// Returns whether the replica is partitioned.
    pub fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Relaxed)
    }
}
