//! The store's in-memory state: the index of all keys, and the records that have not been flushed
//! yet.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use littleraft::raw::{LibraryState, LogId};

use super::checkpoint::{Checkpoint, NEVER_COMPACTED};
use super::disk::{Disk, DiskView};
use super::error::StoreError;
use super::index::{Index, KeyRange, Version};
use super::leases::Leases;
use super::record::{Record, Revision};
use super::registry::{Attributes, Registry};
use crate::command::Auth;

/// The state that commands modify and reads query.
///
/// Invariant: `recent` holds exactly the indexed records that are not yet in the file, in order.
#[derive(Debug)]
pub struct State {
    pub index: Index,
    pub recent: VecDeque<(Revision, Record)>,
    /// The total size of `recent` in bytes.
    pub recent_bytes: usize,
    /// The latest applied revision. During a batch, it is ahead of `committed`.
    pub revision: i64,
    pub compacted: i64,
    pub digest: u32,
    /// The members' attributes.
    pub members: Arc<Attributes>,
    /// The users, roles and permissions.
    pub auth: Arc<Auth>,
    /// The leases. Keys are attached and detached only when a command completes.
    pub leases: Leases,
    /// The total size of all records that compaction has not removed. This counts against the
    /// quota.
    pub bytes: u64,
    /// The checkpoint that is visible to reads.
    pub committed: Checkpoint,
    /// The checkpoint that survives a crash.
    pub durable: Checkpoint,
    /// The latest compaction revision whose records have been removed from the file.
    pub cleaned: i64,
}

impl State {
    /// Rebuilds the state from the file.
    pub fn load(disk: &Disk) -> Result<Self, StoreError> {
        let mut state = Self::at(disk.checkpoint()?);
        let view = disk.view()?;
        let mut records = view.records()?;
        for record in &mut records {
            let (revision, record) = record?;
            if revision.main > state.revision {
                let text = format!(
                    "found revision {revision}, but the latest revision is {}",
                    state.revision
                );
                return Err(disk.health().corrupt(text));
            }
            state.insert(revision, &record);
        }
        disk.check(records.checksum())?;
        Ok(state)
    }

    /// Creates an empty state at `checkpoint`.
    pub fn at(checkpoint: Checkpoint) -> Self {
        Self {
            index: Index::default(),
            recent: VecDeque::new(),
            recent_bytes: 0,
            revision: checkpoint.revision,
            compacted: checkpoint.compacted,
            digest: checkpoint.digest,
            members: checkpoint.registry.members.clone(),
            auth: checkpoint.registry.auth.clone(),
            leases: Leases::new(checkpoint.registry.leases.clone()),
            bytes: 0,
            committed: checkpoint.clone(),
            durable: checkpoint,
            cleaned: NEVER_COMPACTED,
        }
    }

    /// Indexes a record that is already in the file.
    pub fn insert(&mut self, revision: Revision, record: &Record) {
        self.leases.track(record);
        self.add(revision, record);
    }

    fn add(&mut self, revision: Revision, record: &Record) {
        self.index.push(&record.key, Version::of(revision, record));
        self.bytes += record.bytes() as u64;
    }

    /// Adds a new record.
    pub fn write(&mut self, revision: Revision, record: Record) {
        self.add(revision, &record);
        self.recent_bytes += record.bytes();
        self.recent.push_back((revision, record));
    }

    /// Deletes all keys in a range, assigning consecutive revisions starting at `first`. Returns
    /// the number of deleted keys.
    pub fn delete(&mut self, range: KeyRange<'_>, first: Revision) -> u32 {
        let mut next = first;
        self.index.delete(range, |key| {
            let record = Record::tombstone(Bytes::copy_from_slice(key));
            let version = Version::of(next, &record);
            self.bytes += record.bytes() as u64;
            self.recent_bytes += record.bytes();
            self.recent.push_back((next, record));
            next.sub += 1;
            version
        });
        next.sub - first.sub
    }

    /// Undoes all writes at or after `revision`.
    pub fn undo(&mut self, revision: Revision) {
        while let Some((written, record)) =
            self.recent.pop_back_if(|(written, _)| *written >= revision)
        {
            self.index.pop(&record.key, written);
            self.recent_bytes -= record.bytes();
            self.bytes -= record.bytes() as u64;
        }
    }

    /// Returns the record at an indexed revision if it is still in memory.
    pub fn recent(&self, revision: Revision) -> Option<&Record> {
        // Fast path: nearly every record of a large range is in the file.
        let (first, _) = self.recent.front()?;
        if revision < *first {
            return None;
        }
        let at = self.recent.binary_search_by_key(&revision, |(written, _)| *written).ok()?;
        Some(&self.recent[at].1)
    }

    /// Returns the record at an indexed revision, from memory or from the file.
    pub fn record(&self, revision: Revision, view: &DiskView) -> Result<Record, StoreError> {
        match self.recent(revision) {
            Some(record) => Ok(record.clone()),
            None => view.record(revision),
        }
    }

    /// Returns the checkpoint for the end of a batch.
    pub fn checkpoint(&self, position: LogId, library: &LibraryState) -> Checkpoint {
        Checkpoint {
            position,
            library: library.clone(),
            revision: self.revision,
            compacted: self.compacted,
            digest: self.digest,
            registry: self.registry(),
        }
    }

    /// Assigns a log position to a restored state. Returns the checkpoint to write to its file.
    pub fn place_at(&mut self, position: LogId, library: &LibraryState) -> &Checkpoint {
        self.committed = self.checkpoint(position, library);
        self.durable = self.committed.clone();
        &self.durable
    }

    /// Returns the member attributes, auth state and leases.
    pub fn registry(&self) -> Registry {
        Registry {
            members: self.members.clone(),
            auth: self.auth.clone(),
            leases: self.leases.all().clone(),
        }
    }

    /// Returns whether all records made obsolete by a durable compaction have been removed from the
    /// file.
    pub fn is_clean(&self) -> bool {
        self.cleaned == self.durable.compacted
    }

    /// Drops from the index up to about `max_count` versions that the last durable compaction made
    /// obsolete. Returns the revision up to which cleanup is complete.
    pub fn clean_batch(&mut self, max_count: usize, dropped: &mut Vec<Revision>) -> i64 {
        let bytes = &mut self.bytes;
        let compacted = self.durable.compacted;
        self.index.compact(compacted, max_count, |version| {
            *bytes -= u64::from(version.bytes);
            dropped.push(version.revision());
        })
    }

    /// Drops flushed records from memory. Does nothing if a snapshot has replaced them in the
    /// meantime.
    pub fn mark_flushed(&mut self, checkpoint: Checkpoint) {
        if checkpoint.position < self.durable.position {
            return;
        }
        while let Some((_, record)) =
            self.recent.pop_front_if(|(written, _)| written.main <= checkpoint.revision)
        {
            self.recent_bytes -= record.bytes();
        }
        self.durable = checkpoint;
    }
}
