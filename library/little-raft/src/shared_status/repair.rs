//! Keeps a replica's status continuous while a repair replaces its runtime.
//!
//! Each runtime has its own [`SharedStatus`]. When a runtime stops because of corruption, its
//! status shows the repair instead of the stop reason, and its waiters are moved to the status of
//! the next runtime.

use std::sync::Arc;

use little_raft_engine::error::StopReason;

use super::SharedStatus;

impl SharedStatus {
    /// Returns whether the runtime has ended and a repair is expected to replace it.
    pub(crate) fn is_repairing(&self) -> bool {
        self.lock().repairing.is_some()
    }

    /// Makes the stop final, because the repair has failed or was interrupted.
    pub(crate) fn abandon_repair(&self, reason: StopReason) {
        let mut inner = self.lock();
        inner.repairing = None;
        inner.status.stopped = Some(reason);
        inner.status.revision += 1;
        drop(inner);
        self.evaluate_conditions();
    }

    /// Raises the revision above every revision of `previous`.
    pub(crate) fn continue_revisions(&self, previous: &Self) {
        let revision = previous.lock().status.revision;
        self.lock().status.revision += revision;
    }

    /// Moves all current and future waiters to `next`.
    pub(crate) fn forward_to(&self, next: &Arc<Self>) {
        self.lock().successor = Some(next.clone());
        self.evaluate_conditions();
    }
}
