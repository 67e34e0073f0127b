//! The built-in storage: a write-ahead log in files, and snapshots beside it.

use std::io::{self, Write as IoWrite};
use std::path::PathBuf;
use std::sync::Arc;

use little_raft_core::{Base, Entry, Identity, Membership, Position, Restored, Write};
use little_raft_wal::{
    AppendError, Damage, Disk, OpenError, Options, ReadError, Reader, RealDisk, SnapshotError,
    SnapshotStore, SnapshotWriter, Wal,
};

use super::upkeep::Upkeep;
use little_raft_engine::error::StorageError;
use little_raft_engine::storage::{
    Arriving, LogReader, Opened, SnapshotFiles, SnapshotSink, SnapshotStream, Space, Storage,
};

/// The log's upkeep runs after so many bytes at the latest.
const UPKEEP_BYTES: usize = 256 << 10;
/// A witness keeps little, and may have little room.
const WITNESS_SEGMENT_BYTES: u64 = 4 << 20;

/// Remembers in a directory, durably: one write and one flush an append.
pub struct WalStorage {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: Options,
    has_threads: bool,
    open: Option<Open>,
}

struct Open {
    /// Declared before `wal`, so that a pending checkpoint completes before the log is closed.
    upkeep: Upkeep,
    wal: Wal,
    snapshots: SnapshotStore,
    /// The newest snapshot's damage, if no whole snapshot reaches the log.
    damage: Option<Damage>,
    since_upkeep: usize,
    low: bool,
    /// Whether the last check of the log's files failed with an I/O error.
    check_failed: bool,
}

impl Open {
    /// Converts a failed write. A missing directory can make a write fail before the periodic check
    /// detects it, and must still count as a lost disk.
    fn failure(&self, error: AppendError) -> StorageError {
        match self.wal.check_files() {
            Err(ReadError::Damaged(damage)) => StorageError::Damaged(damage.to_string().into()),
            _ => append_failed(error),
        }
    }
}

impl WalStorage {
    /// A storage in this directory, which is made if it does not exist.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self::on(Arc::new(RealDisk), dir, Options::default())
    }

    /// A storage for a witness, with small segments.
    pub(crate) fn for_witness(dir: impl Into<PathBuf>) -> Self {
        let options = Options {
            segment_bytes: WITNESS_SEGMENT_BYTES,
            ..Options::default()
        };
        Self::on(Arc::new(RealDisk), dir, options)
    }

    /// A storage on any disk, with sizes of your own.
    pub fn on(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>, options: Options) -> Self {
        Self {
            disk,
            dir: dir.into(),
            options,
            has_threads: true,
            open: None,
        }
    }

    /// Does the log's upkeep within [`append`](Storage::append), without a thread: slower, and the same in every run.
    #[cfg(feature = "internals")]
    pub fn without_threads(mut self) -> Self {
        self.has_threads = false;
        self
    }

    fn opened(&mut self) -> &mut Open {
        self.open.as_mut().expect("a storage is opened first")
    }
}

impl Storage for WalStorage {
    fn open(&mut self, bootstrap: &Identity) -> Result<Opened, StorageError> {
        let whose = little_raft_wal::Bootstrap {
            cluster: bootstrap.cluster,
            replica: bootstrap.replica,
            initial_members: bootstrap.initial_members.clone(),
            directory_id: bootstrap.directory_id,
        };
        let (wal, recovered) =
            Wal::open(self.disk.clone(), &self.dir, self.options, &whose).map_err(open_failed)?;
        if let Some(torn) = &recovered.torn {
            tracing::warn!("{torn}");
        }
        let mut restored: Restored = recovered.restored;
        if restored.base.membership.members.is_empty() {
            let initial_members = recovered.identity.initial_members.iter().cloned();
            restored.base.membership = Membership::initial(initial_members);
        }
        let directory_id = recovered.identity.directory_id;
        let dir = wal.snapshots_dir();
        let snapshots =
            SnapshotStore::open(self.disk.clone(), &dir, directory_id).map_err(snapshot_failed)?;
        let (kept, damage) = newest(&snapshots, restored.base.position)?;
        self.open = Some(Open {
            upkeep: Upkeep::new(wal.upkeeper(), self.has_threads).map_err(StorageError::fatal)?,
            wal,
            snapshots,
            damage,
            since_upkeep: 0,
            low: false,
            check_failed: false,
        });
        Ok(Opened {
            identity: recovered.identity,
            restored,
            snapshots: kept.into_iter().collect(),
        })
    }

    fn identity(&self) -> Result<Option<Identity>, StorageError> {
        Wal::identity(&*self.disk, &self.dir).map_err(open_failed)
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
        open.since_upkeep += entries.map(Entry::bytes).sum::<usize>();
        let drops_head = writes.iter().any(|write| write.base.is_some());
        if drops_head || open.since_upkeep >= UPKEEP_BYTES {
            open.since_upkeep = 0;
            open.upkeep.run();
        }
        Ok(Space { low: open.low })
    }

    fn maintain(&mut self) -> Result<(), StorageError> {
        let open = self.opened();
        let checked = open.wal.check_files();
        let failed_before = std::mem::replace(&mut open.check_failed, checked.is_err());
        match checked {
            Err(ReadError::Damaged(damage)) => {
                return Err(StorageError::Damaged(damage.to_string().into()));
            }
            Err(error) if !failed_before => tracing::warn!(%error, "cannot check the log's files"),
            _ => {}
        }
        open.upkeep.run_with_checkpoint();
        // An empty append reports an earlier failure of the upkeep, without any I/O.
        open.wal.append(&[]).map_err(|error| open.failure(error))?;
        Ok(())
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        let open = self.open.as_ref().expect("a storage is opened first");
        Arc::new(WalReader(open.wal.reader()))
    }

    fn snapshots(&self) -> Arc<dyn SnapshotFiles> {
        let open = self.open.as_ref().expect("a storage is opened first");
        Arc::new(WalSnapshots {
            store: open.snapshots.clone(),
            damage: open.damage.clone(),
        })
    }
}

/// The newest snapshot that is whole. Newer ones that are damaged are removed, so that they don't count among the two
/// that are kept; but where the log needs one and none is whole, the damaged ones are all there is: then what is wrong with
/// the newest is said, too.
fn newest(
    snapshots: &SnapshotStore,
    log_base: Position,
) -> Result<(Option<Base>, Option<Damage>), StorageError> {
    // Whether it reaches the log is for recovery to say: a durable machine may need none.
    let found = snapshots
        .newest(Position::default())
        .map_err(snapshot_failed)?;
    for damage in &found.damaged {
        tracing::error!(%damage, "a snapshot is damaged and passed over");
    }
    let base = found.snapshot.map(|snapshot| snapshot.base().clone());
    let best = base.as_ref().map_or(0, |base| base.position.index);
    let damage = found.damaged.into_iter().next();
    if best < log_base.index {
        return Ok((base, damage));
    }
    if damage.is_some() {
        for position in snapshots.list().map_err(snapshot_failed)? {
            if position.index > best {
                snapshots.remove(position).map_err(snapshot_failed)?;
            }
        }
    }
    Ok((base, None))
}

struct WalReader(Reader);

impl LogReader for WalReader {
    fn entries(&self, first: u64, last: u64, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        let read = self.0.read(first, last, bytes_max);
        read.map_err(|error| match error {
            ReadError::Compacted { .. } => StorageError::Compacted(error.to_string().into()),
            ReadError::Damaged(_) => StorageError::Damaged(error.to_string().into()),
            _ => StorageError::fatal(error),
        })
    }

    fn free_bytes(&self) -> Option<u64> {
        self.0.free_bytes()
    }
}

struct WalSnapshots {
    store: SnapshotStore,
    damage: Option<Damage>,
}

impl SnapshotFiles for WalSnapshots {
    fn create(&self, base: &Base) -> Result<Box<dyn SnapshotSink>, StorageError> {
        Ok(Box::new(WalSink(
            self.store.begin(base).map_err(snapshot_failed)?,
        )))
    }

    fn receive(&self, base: &Base, content: &str) -> Result<Arriving, StorageError> {
        let writer = self.store.receive(base, content).map_err(snapshot_failed)?;
        Ok(Arriving {
            length: writer.length(),
            checksum: writer.checksum(),
            sink: Box::new(WalSink(writer)),
        })
    }

    fn open(&self, position: Position) -> Result<Box<dyn SnapshotStream>, StorageError> {
        match (self.store.at(position), &self.damage) {
            // The log begins after one that was given up for those that are damaged.
            (Err(SnapshotError::Missing { log_base, .. }), Some(damage)) => {
                let damage = damage.clone();
                Err(snapshot_failed(SnapshotError::Unusable {
                    damage,
                    log_base,
                }))
            }
            (opened, _) => Ok(Box::new(opened.map_err(snapshot_failed)?)),
        }
    }

    fn positions(&self) -> Vec<Position> {
        // A folder that can't be listed fails the next snapshot, which says so.
        self.store.list().unwrap_or_default()
    }

    fn remove_to(&self, index: u64) -> Result<(), StorageError> {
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

/// Converts an error of the write-ahead log.
pub fn open_failed(error: OpenError) -> StorageError {
    match error {
        OpenError::Damaged(_) => StorageError::Damaged(error.to_string().into()),
        OpenError::OtherInitialMembers { .. } | OpenError::Joined { .. } => {
            StorageError::OtherInitialMembers(error.to_string().into())
        }
        _ => StorageError::fatal(error),
    }
}

/// Converts an error of the write-ahead log.
fn append_failed(error: AppendError) -> StorageError {
    match error {
        AppendError::NoSpace { .. } => StorageError::no_space(error),
        other => StorageError::fatal(other),
    }
}

/// Converts an error of the write-ahead log.
fn snapshot_failed(error: SnapshotError) -> StorageError {
    match error {
        SnapshotError::NoSpace { .. } => StorageError::no_space(error),
        SnapshotError::Unusable { .. } => StorageError::Damaged(error.to_string().into()),
        other => StorageError::fatal(other),
    }
}
