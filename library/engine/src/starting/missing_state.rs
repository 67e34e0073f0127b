//! A replica whose log and vote are whole, and whose state is gone. It takes a snapshot from any member before it starts.
//!
//! The replica has forgotten no promise, so it keeps its vote, and the group need not agree. A snapshot has only committed entries, so
//! it need not come from a leader. The next start then finds the snapshot like one that a leader has sent (`recovery.rs`).

use std::io::{self, Read};
use std::sync::Arc;

use little_raft_core::{Base, Identity, Position, Restored};
use thiserror::Error;

use crate::error::{StartError, StorageError};
use crate::snapshots::pieces;
use crate::starting::opened;
use crate::storage::{SnapshotFiles, Storage};

/// The open storage of a replica that lacks the state from which its log continues.
pub struct MissingState {
    /// Takes the snapshot.
    pub snapshots: Arc<dyn SnapshotFiles>,
    identity: Identity,
    log: Restored,
    _storage: Box<dyn Storage>,
}

/// Why another member's snapshot was not stored. Nothing was changed.
#[derive(Debug, Error)]
pub enum SnapshotRefused {
    /// Entries between the snapshot and the log would be missing.
    #[error("its snapshot ends at {0}, before this member's log begins")]
    TooOld(Position),
    /// Wiped members may have begun a second group with the same cluster id.
    #[error("its snapshot doesn't have this member with this data directory")]
    OtherGroup,
    /// One of the two has lost committed entries (rule 15).
    #[error("its snapshot has another entry at {0} than is committed here")]
    OtherHistory(Position),
    /// The snapshot has not arrived whole.
    #[error("its snapshot could not be copied: {0}")]
    Broken(#[from] io::Error),
    /// The snapshot can't be stored.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl MissingState {
    /// Opens the storage, and keeps it open as long as this value lives.
    ///
    /// # Errors
    /// If the log is not whole either.
    pub fn open(mut storage: Box<dyn Storage>, bootstrap: &Identity) -> Result<Self, StartError> {
        let mut opened = storage.open(bootstrap)?;
        opened::complete(&mut opened);
        opened::check(&opened, bootstrap.replica)?;
        Ok(Self {
            snapshots: storage.snapshots(),
            identity: opened.identity,
            log: opened.restored,
            _storage: storage,
        })
    }

    /// Returns the least index of a snapshot that serves this replica.
    pub fn index_min(&self) -> u64 {
        // The storage keeps two snapshots, also damaged ones. One that is older than both would be removed at once.
        let oldest = self.snapshots.positions().iter().map(|position| position.index).min();
        self.log.base.position.index.max(oldest.unwrap_or(0))
    }

    /// Stores a snapshot of another member, whole or not at all (rule 10). The log stays as it is.
    ///
    /// # Errors
    /// If the snapshot doesn't fit the log, is damaged, or can't be stored.
    pub fn store(&self, base: &Base, stream: &mut dyn Read) -> Result<(), SnapshotRefused> {
        self.check(base)?;
        let mut sink = self.snapshots.create(base)?;
        pieces::copy_whole(stream, &mut sink)?;
        sink.finish()?;
        // The older ones are damaged, or don't reach the log.
        Ok(self.snapshots.remove_to(base.position.index - 1)?)
    }

    fn check(&self, base: &Base) -> Result<(), SnapshotRefused> {
        if base.position.index < self.index_min().max(1) {
            return Err(SnapshotRefused::TooOld(base.position));
        }
        let own = base.membership.member(self.identity.replica);
        let is_bound = own.is_some_and(|member| member.directory_id == Some(self.identity.directory_id));
        if !is_bound || !base.is_plausible() {
            return Err(SnapshotRefused::OtherGroup);
        }
        // If the newest entry that both have committed is the same, all before it are (Raft, section 5.3: log matching).
        let committed = self.log.hard_state.committed;
        let shared = base.position_at(committed.min(base.position.index));
        match shared.filter(|at| self.log.term_at(at.index).is_some_and(|term| term != at.term)) {
            Some(at) => Err(SnapshotRefused::OtherHistory(at)),
            None => Ok(()),
        }
    }
}
