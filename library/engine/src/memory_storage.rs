//! An in-memory storage. Like a disk, it retains its data when the replica is restarted.

use std::io::{self, Cursor, Write as IoWrite};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use littleraft_core::{Chunks, Entry, Identity, LogId, Restored, SnapshotMeta, Write};

use crate::error::StorageError;
use crate::storage::{
    LogReader, Opened, SnapshotFiles, SnapshotSink, SnapshotStream, Space, Storage,
};

/// A [`Storage`] that keeps everything in memory.
///
/// Clones share their data, so a replica can be restarted on a clone. The data is lost when the
/// last clone is dropped or the process exits, including votes and acknowledged writes.
#[derive(Clone, Default)]
pub struct MemoryStorage {
    disk: Arc<Mutex<Disk>>,
}

littleraft_core::impl_debug!(MemoryStorage);

#[derive(Default)]
struct Disk {
    identity: Option<Identity>,
    hard_state: littleraft_core::HardState,
    base: SnapshotMeta,
    /// The log. Entries at or before the base are ignored.
    entries: Chunks,
    snapshots: Vec<(SnapshotMeta, Arc<[u8]>)>,
}

impl MemoryStorage {
    /// Creates an empty storage.
    pub fn new() -> Self {
        Self::default()
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Storage for MemoryStorage {
    fn open(&mut self, new: &Identity) -> Result<Opened, StorageError> {
        let mut disk = self.disk();
        let identity = *disk.identity.get_or_insert(*new);
        Ok(Opened {
            identity,
            snapshots: disk
                .snapshots
                .iter()
                .map(|(base, _)| base.clone())
                .collect(),
            restored: disk.restored(),
        })
    }

    fn set_identity(&mut self, identity: &Identity) -> Result<(), StorageError> {
        self.disk().identity = Some(*identity);
        Ok(())
    }

    fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError> {
        let mut disk = self.disk();
        for write in writes {
            disk.append(write);
        }
        Ok(Space::default())
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        Arc::new(self.clone())
    }

    fn snapshots(&self) -> Arc<dyn SnapshotFiles> {
        Arc::new(self.clone())
    }
}

impl Disk {
    fn append(&mut self, write: &Write) {
        self.hard_state = write.hard_state;
        if let Some(base) = &write.base {
            self.begin_after(base);
        }
        if let Some(first) = write.entries.first() {
            self.entries.truncate(first.position.index);
            self.entries.push_chunk(write.entries.clone());
        }
    }

    fn begin_after(&mut self, base: &SnapshotMeta) {
        let index = base.position.index;
        let is_there = self.from(index).next().map(|entry| entry.position) == Some(base.position);
        if is_there {
            self.entries.shrink(0, index);
        } else if base.position != self.base.position {
            self.entries = Chunks::default();
        }
        self.base = base.clone();
    }

    /// Returns the entries starting at `first`.
    fn from(&self, first: u64) -> impl Iterator<Item = &Entry> {
        self.entries.from(first.max(self.base.position.index + 1))
    }

    fn last(&self) -> u64 {
        let last = self.entries.last().map(|entry| entry.position);
        last.unwrap_or(self.base.position).index
    }

    fn restored(&self) -> Restored {
        let tail: Vec<Entry> = self.from(0).cloned().collect();
        let mut terms: Vec<LogId> = tail.iter().map(|entry| entry.position).collect();
        terms.dedup_by_key(|position| position.term);
        let memberships = tail.iter().filter(|entry| entry.membership().is_some());
        Restored {
            hard_state: self.hard_state,
            base: self.base.clone(),
            terms,
            last: self.last(),
            memberships: memberships.cloned().collect(),
            tail,
        }
    }
}

impl LogReader for MemoryStorage {
    fn entries(&self, first: u64, last: u64, max_bytes: usize) -> Result<Vec<Entry>, StorageError> {
        let mut disk = self.disk();
        let (begin, end) = (disk.base.position.index + 1, disk.last());
        if first < begin || last > end {
            let text = format!(
                "entries {first} to {last} are out of range: the log contains {begin} to {end}"
            );
            return Err(if first < begin {
                StorageError::Compacted(text.into())
            } else {
                StorageError::fatal(text)
            });
        }
        Ok(disk.entries.get(first, last, max_bytes).to_vec())
    }
}

impl SnapshotFiles for MemoryStorage {
    fn create(&self, base: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StorageError> {
        Ok(Box::new(MemorySink {
            storage: self.clone(),
            base: base.clone(),
            data: Vec::new(),
        }))
    }

    fn open(&self, position: LogId) -> Result<Box<dyn SnapshotStream>, StorageError> {
        let disk = self.disk();
        let found = disk
            .snapshots
            .iter()
            .find(|(base, _)| base.position == position);
        match found {
            Some((_, data)) => Ok(Box::new(Cursor::new(data.clone()))),
            None => Err(StorageError::fatal(format!(
                "no snapshot exists at {position}"
            ))),
        }
    }

    fn remove_up_to(&self, index: u64) -> Result<(), StorageError> {
        let is_kept = |(base, _): &(SnapshotMeta, _)| base.position.index > index;
        self.disk().snapshots.retain(is_kept);
        Ok(())
    }
}

struct MemorySink {
    storage: MemoryStorage,
    base: SnapshotMeta,
    data: Vec<u8>,
}

impl IoWrite for MemorySink {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.data.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SnapshotSink for MemorySink {
    fn finish(self: Box<Self>) -> Result<(), StorageError> {
        let snapshots = &mut self.storage.disk().snapshots;
        snapshots.retain(|(base, _)| base.position != self.base.position);
        snapshots.push((self.base, self.data.into()));
        snapshots.sort_by_key(|(base, _)| base.position.index);
        let surplus = snapshots.len().saturating_sub(2);
        snapshots.drain(..surplus);
        Ok(())
    }
}
