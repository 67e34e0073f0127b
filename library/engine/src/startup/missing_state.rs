//! Repairs a replica whose log and vote are intact but whose state is lost, by fetching a snapshot
//! from any member before startup.
//!
//! The replica has not lost a vote or an acknowledged entry, so it remains a voter and does not
//! have to be re-admitted. A snapshot contains only committed entries, so it does not have to come
//! from the leader. At the next startup, the fetched snapshot is treated like a snapshot received
//! from a leader (see `reconcile.rs`).

use std::io::{self, Read};
use std::sync::Arc;

use little_raft_core::{Entry, Identity, LogId, Restored, SnapshotMeta};
use thiserror::Error;

use crate::error::{StartError, StorageError};
use crate::snapshots::stream;
use crate::startup::validate;
use crate::storage::{SnapshotFiles, Storage};

/// The open storage of a replica that still has its log, but has lost the state to which the first
/// log entry applies.
pub struct MissingState {
    /// The store for the fetched snapshot.
    pub snapshots: Arc<dyn SnapshotFiles>,
    identity: Identity,
    log: Restored,
    _storage: Box<dyn Storage>,
}

/// The reason why another member's snapshot was not stored. Nothing was changed.
#[derive(Debug, Error)]
pub enum SnapshotRejected {
    /// There would be a gap between the snapshot and the log.
    #[error("its snapshot ends at {0}, before this member's log begins")]
    TooOld(LogId),
    /// The snapshot may come from a different cluster with the same id. Such a cluster can exist if
    /// members lost their data and then bootstrapped again.
    #[error("its snapshot may belong to another cluster")]
    ClusterMismatch,
    /// The snapshot conflicts with the log, so one of the two replicas has lost committed entries.
    #[error("its snapshot conflicts with the committed entry at {0}")]
    ConflictingLog(LogId),
    /// The snapshot was incomplete or corrupt.
    #[error("its snapshot could not be copied: {0}")]
    Broken(#[from] io::Error),
    /// The snapshot cannot be stored.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl MissingState {
    /// Opens the storage, and keeps it open until this value is dropped.
    ///
    /// # Errors
    ///
    /// Fails if the log is also corrupt.
    pub fn open(mut storage: Box<dyn Storage>, bootstrap: &Identity) -> Result<Self, StartError> {
        let mut opened = storage.open(bootstrap)?;
        validate::complete(&mut opened);
        validate::check(&opened, bootstrap.replica)?;
        Ok(Self {
            snapshots: storage.snapshots(),
            identity: opened.identity,
            log: opened.restored,
            _storage: storage,
        })
    }

    /// Returns the stored identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the minimum index that a snapshot must cover.
    pub fn index_min(&self) -> u64 {
        // The storage keeps the two newest snapshots even if they are corrupt, so a fetched
        // snapshot that is older than both would be deleted immediately.
        let oldest = self
            .snapshots
            .positions()
            .iter()
            .map(|position| position.index)
            .min();
        self.log.base.position.index.max(oldest.unwrap_or(0))
    }

    /// Atomically stores another member's snapshot, leaving the log unchanged.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot does not match the log, is corrupt, or cannot be stored.
    pub fn store(
        &self,
        base: &SnapshotMeta,
        stream: &mut dyn Read,
    ) -> Result<(), SnapshotRejected> {
        self.check(base)?;
        let mut sink = self.snapshots.create(base)?;
        stream::copy_verified(stream, &mut sink)?;
        sink.finish()?;
        // Remove the older snapshots, because they are corrupt or end before the start of the log.
        Ok(self.snapshots.remove_up_to(base.position.index - 1)?)
    }

    fn check(&self, base: &SnapshotMeta) -> Result<(), SnapshotRejected> {
        if base.position.index < self.index_min().max(1) {
            return Err(SnapshotRejected::TooOld(base.position));
        }
        let own = base.membership.member(self.identity.replica);
        let is_bound =
            own.is_some_and(|member| member.directory_id == Some(self.identity.directory_id));
        // A directory that awaits re-admission is not bound yet, but its log has the instance id.
        let entries = self.log.memberships.iter().filter_map(Entry::membership);
        let mut instances = entries
            .chain([self.log.base.membership.clone()])
            .filter_map(|membership| membership.instance);
        let is_same_instance = instances.any(|own| Some(own) == base.membership.instance);
        if !(is_bound || is_same_instance) || !base.is_plausible() {
            return Err(SnapshotRejected::ClusterMismatch);
        }
        // If the snapshot and the log agree on the newest entry that is committed in both, they
        // also agree on all earlier entries (Log Matching, Raft §5.3).
        let committed = self.log.hard_state.committed;
        let shared = base.position_at(committed.min(base.position.index));
        match shared.filter(|at| {
            self.log
                .term_at(at.index)
                .is_some_and(|term| term != at.term)
        }) {
            Some(at) => Err(SnapshotRejected::ConflictingLog(at)),
            None => Ok(()),
        }
    }
}
