//! Removes corrupt records from the last copy of a store, so that the others can be used.

use std::path::Path;

use super::checkpoint::Checkpoint;
use super::disk::{CorruptRecord, Disk};
use super::error::StoreError;
use super::sum::Sum;

/// An open store file whose corrupt records are known.
pub struct Salvage {
    disk: Disk,
    intact: Sum,
    /// The position and the revision of the store.
    pub checkpoint: Checkpoint,
    /// The corrupt records, oldest first.
    pub corrupt: Vec<CorruptRecord>,
}

impl Salvage {
    /// Reads all records of the store at `path`.
    ///
    /// # Errors
    ///
    /// Fails if the metadata or the structure of the file is corrupt, because the loss could then
    /// not be listed.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let disk = Disk::open(path)?;
        let (corrupt, intact) = disk.view()?.find_corrupt()?;
        if intact.count() + corrupt.len() as u64 != disk.write()?.sum().count() {
            return Err(disk.health().corrupt("records are missing".into()));
        }
        Ok(Self { checkpoint: disk.checkpoint()?, disk, intact, corrupt })
    }

    /// Durably removes the corrupt records.
    ///
    /// # Errors
    ///
    /// On an I/O error, returns the error and leaves the file unchanged.
    pub fn finish(self) -> Result<(), StoreError> {
        let write = self.disk.write()?;
        let revisions: Vec<_> = self.corrupt.iter().map(|(revision, _)| *revision).collect();
        write.remove(&revisions)?;
        write.set_sum(self.intact);
        write.finish()
    }
}
