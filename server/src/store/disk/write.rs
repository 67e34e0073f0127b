//! Write transactions on the store file.

use std::cell::Cell;
use std::sync::Arc;

use redb::{Database, Durability, WriteTransaction};

use super::view::missing;
use super::{CHECKPOINT, META, RECORDS, REGISTRY, SUM};
use crate::store::checkpoint::Checkpoint;
use crate::store::error::StoreError;
use crate::store::health::{CatchDropPanic, Health};
use crate::store::record::{Record, Revision};
use crate::store::sum::Sum;

/// An atomic write transaction.
pub struct DiskWrite {
    pub(super) transaction: CatchDropPanic<WriteTransaction>,
    /// The checksum of all records after these changes.
    pub(super) sum: Cell<Sum>,
    pub(super) _database: Arc<CatchDropPanic<Database>>,
    pub(super) health: Arc<Health>,
}

impl DiskWrite {
    /// Returns the checksum of all records, including the changes so far.
    pub fn sum(&self) -> Sum {
        self.sum.get()
    }

    /// Replaces the checksum, after corrupt records have been removed.
    pub fn set_sum(&self, sum: Sum) {
        self.sum.set(sum);
    }

    fn change<T>(
        &self,
        work: impl FnOnce(&WriteTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, StoreError> {
        self.health.attempt("write", || work(&self.transaction))
    }

    pub(super) fn create_tables(self) -> Result<(), StoreError> {
        self.change(|transaction| {
            transaction.open_table(RECORDS)?;
            transaction.open_table(META)?;
            Ok(())
        })?;
        self.finish()
    }

    /// Removes every record.
    ///
    /// # Errors
    ///
    /// Returns an error if the write fails.
    pub fn clear(&self) -> Result<(), StoreError> {
        self.change(|transaction| {
            transaction.delete_table(RECORDS)?;
            transaction.open_table(RECORDS)?;
            self.sum.set(Sum::default());
            Ok(())
        })
    }

    /// Inserts records.
    ///
    /// # Errors
    ///
    /// Returns an error if the write fails.
    pub fn insert<'a>(
        &self,
        records: impl IntoIterator<Item = &'a (Revision, Record)>,
    ) -> Result<(), StoreError> {
        self.change(|transaction| {
            let mut table = transaction.open_table(RECORDS)?;
            let mut stored = Vec::new();
            let mut sum = self.sum.get();
            for (revision, record) in records {
                stored.clear();
                record.encode(*revision, &mut stored);
                let replaced = table.insert((revision.main, revision.sub), &stored[..])?;
                if let Some(old) = replaced {
                    sum.subtract(old.value());
                }
                sum.add(&stored);
            }
            self.sum.set(sum);
            Ok(())
        })
    }

    /// Removes records, which must exist.
    ///
    /// # Errors
    ///
    /// Returns an error if a record is missing or the write fails.
    pub fn remove(&self, revisions: &[Revision]) -> Result<(), StoreError> {
        let not_found = self.change(|transaction| {
            let mut table = transaction.open_table(RECORDS)?;
            let mut sum = self.sum.get();
            for revision in revisions {
                match table.remove((revision.main, revision.sub))? {
                    Some(removed) => sum.subtract(removed.value()),
                    None => return Ok(Some(*revision)),
                }
            }
            self.sum.set(sum);
            Ok(None)
        })?;
        not_found.map_or(Ok(()), |revision| Err(missing(&self.health, revision)))
    }

    /// Durably commits the changes together with `checkpoint`.
    ///
    /// # Errors
    ///
    /// On an I/O error, returns the error and leaves the file unchanged.
    pub fn commit(self, checkpoint: &Checkpoint) -> Result<(), StoreError> {
        self.change(|transaction| {
            let mut meta = transaction.open_table(META)?;
            meta.insert(CHECKPOINT, &checkpoint.encode()[..])?;
            meta.insert(REGISTRY, &checkpoint.registry.encode()[..])?;
            Ok(())
        })?;
        self.finish()
    }

    /// Commits the changes without syncing. They become durable with the next durable commit.
    ///
    /// # Errors
    ///
    /// On an I/O error, returns the error and leaves the file unchanged.
    pub fn finish_without_sync(mut self) -> Result<(), StoreError> {
        let transaction = &mut self.transaction;
        let disable_sync = || Ok(transaction.set_durability(Durability::None)?);
        self.health.attempt("write", disable_sync)?;
        self.finish()
    }

    /// Durably commits the changes without updating the checkpoint.
    ///
    /// # Errors
    ///
    /// On an I/O error, returns the error and leaves the file unchanged.
    pub fn finish(self) -> Result<(), StoreError> {
        self.change(|transaction| {
            let mut meta = transaction.open_table(META)?;
            meta.insert(SUM, &self.sum.get().encode()[..])?;
            Ok(())
        })?;
        let Self { transaction, health, .. } = self;
        let _timer = health.commit_seconds.start_timer();
        health.attempt("write", || Ok(transaction.release().commit()?))
    }
}
