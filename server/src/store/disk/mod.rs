//! The store file: a redb database with a table of records keyed by revision and a table of
//! metadata.

mod view;
mod write;

use std::cell::Cell;
use std::fs::{self, TryLockError};
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard, RwLock};
use redb::backends::FileBackend;
use redb::{
    Database, DatabaseError, ReadTransaction, ReadableDatabase, ReadableTable, StorageBackend,
    TableDefinition, WriteTransaction,
};

use super::checkpoint::{Checkpoint, FORMAT};
use super::error::StoreError;
use super::health::{CatchDropPanic, Health};
use super::record::Revision;
use super::registry::Registry;
use super::space::Space;
use super::sum::Sum;
use crate::data_dir;
pub use view::DiskView;
pub use write::DiskWrite;

const RECORDS: TableDefinition<'_, (i64, u32), &[u8]> = TableDefinition::new("records");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
const CHECKPOINT: &str = "point";
/// The metadata key of the registry, which includes the member attributes.
const REGISTRY: &str = "attributes";
const SUM: &str = "sum";
/// The size of redb's cache. redb's default of 1 GiB is too large for running three members on a
/// laptop.
pub const CACHE_BYTES: usize = 128 << 20;

/// The revision of a corrupt record, and its key, which may be corrupt too.
pub type CorruptRecord = (Revision, Vec<u8>);

/// The database file.
#[derive(Debug)]
pub struct Disk {
    /// The open database. It is replaced after a defragmentation or when a received snapshot is
    /// installed.
    database: RwLock<Arc<CatchDropPanic<Database>>>,
    /// The view that readers use while a snapshot is replacing all records.
    old_view: Mutex<Option<CatchDropPanic<ReadTransaction>>>,
    /// Held for the duration of that replacement.
    replace_lock: Mutex<()>,
    space: Space,
    health: Arc<Health>,
}

/// A guard that is held while all records are being replaced. Readers see the old records until the
/// guard is dropped.
pub struct ReplaceGuard<'a> {
    disk: &'a Disk,
    _lock: MutexGuard<'a, ()>,
}

impl Drop for ReplaceGuard<'_> {
    fn drop(&mut self) {
        *self.disk.old_view.lock() = None;
    }
}

/// Opens or creates the database. A new file is renamed into place only when complete, because a
/// file left half-initialized by a crash would look corrupt.
fn open_or_create(builder: &redb::Builder, path: &Path) -> Result<Database, DatabaseError> {
    if path.try_exists()? {
        data_dir::sync_parent_dir(path)?;
        return builder.create(path);
    }
    let temporary = path.with_extension("new");
    let file = data_dir::private_options().open(&temporary)?;
    match file.try_lock() {
        Ok(()) => {}
        // Another process is creating the store or has just renamed the file.
        Err(TryLockError::WouldBlock) => return Err(DatabaseError::DatabaseAlreadyOpen),
        Err(TryLockError::Error(error)) => return Err(error.into()),
    }
    if path.try_exists()? {
        return builder.create(path);
    }
    file.set_len(0)?;
    let database = builder.create_with_backend(FileBackend::new(file))?;
    data_dir::rename(&temporary, path)?;
    Ok(database)
}

impl Disk {
    /// Opens the database, or creates an empty one. The caller must then read the records and call
    /// [`check`](Self::check).
    ///
    /// # Errors
    ///
    /// Returns an error if the file is in use, is corrupt or has a newer format, or on an I/O
    /// error.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        Self::open_in(Space::without_reserve(path), path)
    }

    /// Opens the database, using `space` to track free disk space.
    ///
    /// # Errors
    ///
    /// Fails like [`open`](Self::open).
    pub fn open_in(space: Space, path: &Path) -> Result<Self, StoreError> {
        Self::open_with(path, space, CACHE_BYTES, |builder| open_or_create(builder, path))
    }

    /// Opens or creates the database in `backend`. `path` is used in error messages.
    ///
    /// # Errors
    ///
    /// Fails like [`open`](Self::open).
    pub fn with_backend(
        path: &Path,
        backend: impl StorageBackend,
        cache_bytes: usize,
    ) -> Result<Self, StoreError> {
        Self::open_with(path, Space::without_reserve(path), cache_bytes, |builder| {
            builder.create_with_backend(backend)
        })
    }

    fn open_with(
        path: &Path,
        space: Space,
        cache_bytes: usize,
        open: impl FnOnce(&redb::Builder) -> Result<Database, DatabaseError>,
    ) -> Result<Self, StoreError> {
        let health = Health::new(path);
        let database = health.attempt("open", || {
            let mut builder = Database::builder();
            builder.set_cache_size(cache_bytes);
            Ok(open(&builder)?)
        })?;
        let disk = Self {
            database: RwLock::new(Arc::new(CatchDropPanic::new(database))),
            old_view: Mutex::default(),
            replace_lock: Mutex::default(),
            space,
            health,
        };
        // Tables must exist before they can be read.
        if disk.is_new()? {
            disk.write()?.create_tables()?;
        }
        Ok(disk)
    }

    fn database(&self) -> Arc<CatchDropPanic<Database>> {
        Arc::clone(&self.database.read())
    }

    /// Returns the health of the file.
    pub fn health(&self) -> &Health {
        &self.health
    }

    fn is_new(&self) -> Result<bool, StoreError> {
        self.health.attempt("read", || {
            let view = self.database().begin_read()?;
            let is_new = view.list_tables()?.next().is_none();
            Ok(is_new)
        })
    }

    /// Returns the checkpoint stored in the file.
    ///
    /// # Errors
    ///
    /// Returns an error if the checkpoint is unreadable, is corrupt or has a newer format.
    pub fn checkpoint(&self) -> Result<Checkpoint, StoreError> {
        let Some(stored) = self.read_meta(CHECKPOINT)? else {
            return Ok(Checkpoint::default());
        };
        let mut checkpoint = self.decode_checkpoint(&stored)?;
        if let Some(stored) = self.read_meta(REGISTRY)? {
            let registry =
                Registry::decode(&stored).map_err(|error| StoreError::UnknownFormat {
                    path: self.health.path.clone(),
                    reason: error.to_string(),
                })?;
            checkpoint.registry =
                registry.ok_or_else(|| self.wrong_checksum("members and leases"))?;
        }
        Ok(checkpoint)
    }

    fn decode_checkpoint(&self, stored: &[u8]) -> Result<Checkpoint, StoreError> {
        match Checkpoint::format(stored) {
            Some(found) if found > FORMAT => Err(StoreError::NewerFormat {
                path: self.health.path.clone(),
                found,
                known: FORMAT,
            }),
            _ => Checkpoint::decode(stored).ok_or_else(|| self.wrong_checksum("applied position")),
        }
    }

    fn wrong_checksum(&self, record: &str) -> StoreError {
        let text = format!("checksum mismatch in the {record} record");
        self.health.corrupt(text)
    }

    fn read_meta(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        self.health.attempt("read", || {
            let table = self.database().begin_read()?.open_table(META)?;
            Ok(table.get(name)?.map(|stored| stored.value().to_vec()))
        })
    }

    /// Checks that the file has no missing or extraneous records. redb's page checksums could also
    /// detect these problems, but verifying those checksums would require reading the whole file a
    /// second time.
    ///
    /// # Errors
    ///
    /// Returns an error if `found` does not match the stored checksum, or on an I/O error.
    pub fn check(&self, found: Sum) -> Result<(), StoreError> {
        let stored = self.read_meta(SUM)?;
        if stored.and_then(|stored| Sum::decode(&stored)) == Some(found) {
            Ok(())
        } else {
            Err(self.health.corrupt("records are missing".into()))
        }
    }

    /// Returns a view of the current contents, or of the old contents while a
    /// [replacement](Self::begin_replace) is in progress.
    ///
    /// # Errors
    ///
    /// Returns an error if the store has failed, or on an I/O error.
    pub fn view(&self) -> Result<DiskView, StoreError> {
        self.view_with(self.health.clone())
    }

    /// Returns a view whose errors do not fail the store. It suits a reader of all records, which
    /// may find corruption in one that no request needs.
    pub(super) fn isolated_view(&self) -> Result<DiskView, StoreError> {
        self.view_with(self.health.isolated())
    }

    fn view_with(&self, health: Arc<Health>) -> Result<DiskView, StoreError> {
        let database = self.database();
        let old_view = self.old_view.lock();
        let open = || match &*old_view {
            Some(old_view) => Ok(old_view.open_table(RECORDS)?),
            None => Ok(database.begin_read()?.open_table(RECORDS)?),
        };
        let records = health.attempt("read", open)?;
        Ok(DiskView { records: CatchDropPanic::new(records), _database: database, health })
    }

    /// Durably commits a write that replaces all records, together with `checkpoint`. Because the
    /// commit can be slow, readers are not blocked. They continue to see the old records until the
    /// returned guard is dropped. Other writes wait until the guard is dropped.
    ///
    /// # Errors
    ///
    /// On an I/O error, returns the error and leaves the file unchanged.
    pub fn begin_replace(
        &self,
        write: DiskWrite,
        checkpoint: &Checkpoint,
    ) -> Result<ReplaceGuard<'_>, StoreError> {
        let lock = self.replace_lock.lock();
        let database = self.database();
        let old_view = self.health.attempt("read", || Ok(database.begin_read()?))?;
        *self.old_view.lock() = Some(CatchDropPanic::new(old_view));
        let guard = ReplaceGuard { disk: self, _lock: lock };
        write.commit(checkpoint)?;
        Ok(guard)
    }

    /// Begins a write transaction, first waiting for the current write transaction, if any, to
    /// finish.
    ///
    /// # Errors
    ///
    /// Returns an error if the store has failed.
    pub fn write(&self) -> Result<DiskWrite, StoreError> {
        loop {
            let database = self.database();
            let write = self.write_to(&database)?;
            // The file may have been replaced while this call was waiting.
            if Arc::ptr_eq(&database, &self.database()) {
                drop(self.replace_lock.lock());
                return Ok(write);
            }
        }
    }

    fn write_to(&self, database: &Arc<CatchDropPanic<Database>>) -> Result<DiskWrite, StoreError> {
        let (transaction, sum) = self.health.attempt("write", || {
            let mut transaction = database.begin_write()?;
            // Without two-phase commit, redb would mistake corruption in the latest commit for a
            // torn write and roll back that commit.
            transaction.set_two_phase_commit(true);
            // Persist the free page list with each commit. Otherwise, redb would have to read the
            // whole file twice to rebuild the list after a crash.
            transaction.set_quick_repair(true);
            let sum = sum_in(&transaction)?;
            Ok((transaction, sum))
        })?;
        Ok(DiskWrite {
            transaction: CatchDropPanic::new(transaction),
            sum: Cell::new(sum),
            _database: Arc::clone(database),
            health: self.health.clone(),
        })
    }

    /// Replaces this file with the file of `by`, which is located at `from`. Open views keep using
    /// the old file.
    ///
    /// # Errors
    ///
    /// Returns an error if the rename fails. If the rename cannot be made durable, the store is
    /// also marked as failed.
    pub fn replace(&self, by: &Self, from: &Path) -> Result<(), StoreError> {
        let path = &self.health.path;
        let failed =
            |error: io::Error| StoreError::from_redb(path, "replace", redb::Error::Io(error));
        fs::rename(from, path).map_err(failed)?;
        data_dir::sync_parent_dir(path).map_err(|error| self.health.fail(failed(error)))?;
        let mut database = self.database.write();
        *database = by.database();
        Ok(())
    }

    /// Returns the size of the file.
    pub fn file_bytes(&self) -> u64 {
        std::fs::metadata(&self.health.path).map_or(0, |metadata| metadata.len())
    }

    /// Returns the free space tracker of the file's disk.
    pub fn space(&self) -> &Space {
        &self.space
    }
}

fn sum_in(transaction: &WriteTransaction) -> Result<Sum, redb::Error> {
    let meta = transaction.open_table(META)?;
    let stored = meta.get(SUM)?;
    let sum = stored.and_then(|stored| Sum::decode(stored.value()));
    Ok(sum.unwrap_or_default())
}
