//! The built-in storage, which consists of a write-ahead log (WAL) and snapshot files.

use std::io::{self, Write as IoWrite};
use std::path::PathBuf;
use std::sync::Arc;

use littleraft_core::{Entry, Identity, LogId, Restored, SnapshotMeta, Write};
use littleraft_engine::error::StorageError;
use littleraft_engine::storage::{
    LogReader, Opened, PartialSnapshot, SnapshotFiles, SnapshotSink, SnapshotStream, Space, Storage,
};
use littleraft_wal::{
    AppendError, Corruption, Disk, OpenError, Options, ReadError, Reader, RealDisk, SnapshotError,
    SnapshotStore, SnapshotWriter, Wal,
};

use super::maintenance::Maintenance;

/// The maximum number of appended bytes between two maintenance runs.
const MAINTENANCE_BYTES: usize = 256 << 10;
/// Durable storage in a directory. Each append costs one write and one fsync.
pub struct WalStorage {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: Options,
    has_threads: bool,
    open: Option<OpenWal>,
}

littleraft_core::impl_debug!(WalStorage { dir });

struct OpenWal {
    /// Declared before `wal`, so that a pending checkpoint completes before the log is closed.
    maintenance: Maintenance,
    wal: Wal,
    snapshots: SnapshotStore,
    /// The corruption found in the newest snapshot. It is set only if no intact snapshot covers the
    /// compacted part of the log.
    corruption: Option<Corruption>,
    since_maintenance: usize,
    low: bool,
    /// Whether the last check of the log's files failed with an I/O error.
    check_failed: bool,
}

impl OpenWal {
    /// Converts the error of a failed write into a storage error. If the directory has disappeared,
    /// a write can fail before the periodic file check runs, so the files are checked here too and
    /// the failure is reported as data loss.
    fn failure(&self, error: AppendError) -> StorageError {
        match self.wal.check_files() {
            Err(ReadError::Corrupt(corruption)) => {
                StorageError::Corrupt(corruption.to_string().into())
            }
            _ => append_failed(error),
        }
    }
}

impl WalStorage {
    /// Creates a storage in `dir`. The directory is created if it does not exist.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self::on(Arc::new(RealDisk), dir, Options::default())
    }

    /// Creates a storage on the given disk, with custom options.
    pub fn on(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>, options: Options) -> Self {
        Self {
            disk,
            dir: dir.into(),
            options,
            has_threads: true,
            open: None,
        }
    }

    /// Runs WAL maintenance inside [`append`](Storage::append) instead of on a background thread.
    /// This is slower, but deterministic.
    pub fn without_threads(mut self) -> Self {
        self.has_threads = false;
        self
    }

    fn opened(&mut self) -> &mut OpenWal {
        self.open.as_mut().expect("storage should be open")
    }
}

impl Storage for WalStorage {
    fn open(&mut self, new: &Identity) -> Result<Opened, StorageError> {
        let (wal, recovered) =
            Wal::open(self.disk.clone(), &self.dir, self.options, new).map_err(open_failed)?;
        if let Some(torn) = &recovered.torn {
            tracing::warn!("{torn}");
        }
        let restored = recovered.restored;
        let directory_id = recovered.identity.directory_id;
        let dir = wal.snapshots_dir();
        let snapshots =
            SnapshotStore::open(self.disk.clone(), &dir, directory_id).map_err(snapshot_failed)?;
        let (kept, corruption) = newest(&snapshots, &restored)?;
        self.open = Some(OpenWal {
            maintenance: Maintenance::new(wal.maintainer(), self.has_threads),
            wal,
            snapshots,
            corruption,
            since_maintenance: 0,
            low: false,
            check_failed: false,
        });
        Ok(Opened {
            identity: recovered.identity,
            restored,
            snapshots: kept.into_iter().collect(),
        })
    }

    fn set_identity(&mut self, identity: &Identity) -> Result<(), StorageError> {
        let open = self.opened();
        let stored = open.wal.set_identity(identity, &[]);
        stored.map_err(|error| open.failure(error))
    }

    fn append(&mut self, writes: &[Write]) -> Result<Space, StorageError> {
        let open = self.opened();
        if open.low {
            open.low = open
                .wal
                .maintenance()
                .map_err(|error| open.failure(error))?
                .low_space;
        }
        if writes.is_empty() {
            return Ok(Space { low: open.low });
        }
        let batch: Vec<&Write> = writes.iter().collect();
        open.low = open
            .wal
            .append(&batch)
            .map_err(|error| open.failure(error))?
            .low_space;
        let entries = writes.iter().flat_map(|write| write.entries.iter());
        open.since_maintenance += entries.map(Entry::bytes).sum::<usize>();
        let drops_head = writes.iter().any(|write| write.base.is_some());
        if drops_head || open.since_maintenance >= MAINTENANCE_BYTES {
            open.since_maintenance = 0;
            open.maintenance.run();
        }
        Ok(Space { low: open.low })
    }

    fn maintain(&mut self) -> Result<(), StorageError> {
        let open = self.opened();
        let checked = open.wal.check_files();
        let failed_before = std::mem::replace(&mut open.check_failed, checked.is_err());
        match checked {
            Err(ReadError::Corrupt(corruption)) => {
                return Err(StorageError::Corrupt(corruption.to_string().into()));
            }
            Err(error) if !failed_before => tracing::warn!(%error, "cannot check the WAL files"),
            _ => {}
        }
        open.maintenance.run_with_checkpoint();
        // An empty append reports an earlier maintenance failure.
        open.wal.append(&[]).map_err(|error| open.failure(error))?;
        Ok(())
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        let open = self.open.as_ref().expect("storage should be open");
        Arc::new(WalReader(open.wal.reader()))
    }

    fn snapshots(&self) -> Arc<dyn SnapshotFiles> {
        let open = self.open.as_ref().expect("storage should be open");
        Arc::new(WalSnapshots {
            store: open.snapshots.clone(),
            corruption: open.corruption.clone(),
        })
    }
}

/// Returns the newest intact snapshot.
///
/// Newer snapshots that are corrupt or unreadable are deleted, so that they do not count toward the
/// two retained snapshots. If no intact snapshot covers the compacted entries, nothing is deleted,
/// and the corruption found in the newest snapshot is also returned.
fn newest(
    snapshots: &SnapshotStore,
    log: &Restored,
) -> Result<(Option<SnapshotMeta>, Option<Corruption>), StorageError> {
    // Do not require the snapshot to cover the compacted part of the log here. Startup checks that
    // later, because a durable state machine may not need a snapshot.
    let found = snapshots
        .newest(LogId::default())
        .map_err(snapshot_failed)?;
    for corruption in &found.corrupt {
        tracing::error!(%corruption, "skipping corrupt snapshot");
    }
    let base = found.snapshot.map(|snapshot| snapshot.base().clone());
    let best = base.as_ref().map_or(0, |base| base.position.index);
    let corruption = found.corrupt.into_iter().next();
    let mut skipped = snapshots.list().map_err(snapshot_failed)?;
    skipped.retain(|position| position.index > best);
    let is_covered = best >= log.base.position.index;
    if let Some(error) = found.unreadable {
        // The snapshot may be intact, so the log must contain all of its entries.
        if !is_covered || skipped.iter().any(|position| position.index > log.last) {
            return Err(snapshot_failed(error));
        }
        tracing::error!(%error, "skipping unreadable snapshot");
    }
    if !is_covered {
        return Ok((base, corruption));
    }
    for position in skipped {
        snapshots.remove(position).map_err(snapshot_failed)?;
    }
    Ok((base, None))
}

struct WalReader(Reader);

impl LogReader for WalReader {
    fn entries(&self, first: u64, last: u64, max_bytes: usize) -> Result<Vec<Entry>, StorageError> {
        let read = self.0.read(first, last, max_bytes);
        read.map_err(|error| match error {
            ReadError::Compacted { .. } => StorageError::Compacted(error.to_string().into()),
            ReadError::Corrupt(_) => StorageError::Corrupt(error.to_string().into()),
            _ => StorageError::fatal(error),
        })
    }

    fn free_bytes(&self) -> Option<u64> {
        self.0.free_bytes()
    }
}

struct WalSnapshots {
    store: SnapshotStore,
    corruption: Option<Corruption>,
}

impl SnapshotFiles for WalSnapshots {
    fn create(&self, base: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, StorageError> {
        Ok(Box::new(WalSink(
            self.store.begin(base).map_err(snapshot_failed)?,
        )))
    }

    fn receive(&self, base: &SnapshotMeta, content: &str) -> Result<PartialSnapshot, StorageError> {
        let writer = self.store.receive(base, content).map_err(snapshot_failed)?;
        Ok(PartialSnapshot {
            length: writer.length(),
            checksum: writer.checksum(),
            sink: Box::new(WalSink(writer)),
        })
    }

    fn open(&self, position: LogId) -> Result<Box<dyn SnapshotStream>, StorageError> {
        match (self.store.at(position), &self.corruption) {
            // The requested snapshot was deleted when newer snapshots were saved, but the newer
            // snapshots are corrupt.
            (Err(SnapshotError::Missing { log_base, .. }), Some(corruption)) => {
                let corruption = corruption.clone();
                Err(snapshot_failed(SnapshotError::Unusable {
                    corruption,
                    log_base,
                }))
            }
            (opened, _) => Ok(Box::new(opened.map_err(snapshot_failed)?)),
        }
    }

    fn remove_up_to(&self, index: u64) -> Result<(), StorageError> {
        let listed = self.store.list().map_err(snapshot_failed)?.into_iter();
        let mut old = listed.filter(|position| position.index <= index);
        old.try_for_each(|position| self.store.remove(position))
            .map_err(snapshot_failed)
    }
}

struct WalSink(SnapshotWriter);

impl IoWrite for WalSink {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.write(data).map_err(io::Error::other)?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SnapshotSink for WalSink {
    fn finish(self: Box<Self>) -> Result<(), StorageError> {
        self.0.finish().map_err(snapshot_failed)?;
        Ok(())
    }

    fn discard(self: Box<Self>) {
        self.0.discard();
    }
}

/// Converts an error from opening the WAL into a storage error.
pub fn open_failed(error: OpenError) -> StorageError {
    match error {
        OpenError::Corrupt(_) => StorageError::Corrupt(error.to_string().into()),
        _ => StorageError::fatal(error),
    }
}

fn append_failed(error: AppendError) -> StorageError {
    match error {
        AppendError::NoSpace { .. } => StorageError::no_space(error),
        other => StorageError::fatal(other),
    }
}

fn snapshot_failed(error: SnapshotError) -> StorageError {
    match error {
        SnapshotError::NoSpace { .. } => StorageError::no_space(error),
        SnapshotError::Unusable { .. } => StorageError::Corrupt(error.to_string().into()),
        other => StorageError::fatal(other),
    }
}
