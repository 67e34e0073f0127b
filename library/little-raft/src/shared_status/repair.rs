//! Keeps a replica's status continuous while a repair replaces its runtime.
//!
//! Each runtime has its own [`SharedStatus`]. When a runtime stops because of corruption, its
//! status shows the repair instead of the stop reason, and its waiters are moved to the status of
//! the next runtime.

use std::sync::Arc;

use little_raft_core::{Config, Identity, Raft, ReplicaId, Restored, Timing};
use little_raft_engine::error::StopReason;

use super::{ApplierProgress, SharedStatus};
use crate::clock;
use crate::heal::MemberFile;

impl SharedStatus {
    /// Returns the status of a replica that has not started, according to its member file.
    pub(crate) fn before_start(id: ReplicaId, timing: Timing, file: Option<MemberFile>) -> Self {
        let identity = Identity {
            cluster: file.as_ref().map_or(0, |file| file.identity.cluster),
            replica: id,
            directory_id: 1,
            initial_members: Vec::new(),
            incarnation: 1,
        };
        let now = clock::now();
        let raft = Raft::new(Config::new(&identity), Restored::default(), now);
        let applier = ApplierProgress {
            applied: Arc::default(),
            last_matching_digest: Arc::default(),
        };
        let raft = raft.expect("default configuration should be valid");
        let shared = Self::new(&raft, applier, now.wall.wrapping_sub(now.monotonic));
        let members = file.map(|file| file.members).unwrap_or_default();
        let mut inner = shared.lock();
        inner.status.timing = timing;
        inner.status.members_version = members.version;
        inner.status.members = members.members.into();
        drop(inner);
        shared
    }

    /// Publishes the reason why the repair is waiting for the other members.
    pub(crate) fn set_waiting(&self, reason: String) {
        let mut inner = self.lock();
        let repair = inner.repairing.as_mut();
        if let Some(repair) = repair.filter(|repair| repair.waiting.as_ref() != Some(&reason)) {
            repair.waiting = Some(reason);
            inner.status.revision += 1;
            drop(inner);
            self.evaluate_conditions();
        }
    }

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
