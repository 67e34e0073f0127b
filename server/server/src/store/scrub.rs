//! Checks stored records that nobody has asked for.

use little_raft::internals::drop_from_page_cache;

use super::Reader;
use super::error::StoreError;
use super::record::{HEADER_BYTES, Revision};
use crate::data_dir::log_dir;

impl Reader {
    /// Checks that the store's file still exists, because writes to a deleted file succeed.
    ///
    /// # Errors
    /// If it was deleted. The store has then failed.
    pub fn check_exists(&self) -> Result<(), StoreError> {
        let health = self.shared.disk.health();
        // A deleted directory includes the log, so the replica itself reports that.
        let is_deleted = health.path.try_exists().is_ok_and(|exists| !exists)
            && health
                .path
                .parent()
                .is_some_and(|dir| log_dir(dir).join("manifest").exists());
        match is_deleted {
            true => Err(health.damaged("it was deleted or renamed while in use".into())),
            false => Ok(()),
        }
    }

    /// Checks about `bytes` of the records from a revision on. Returns where to go on, or `None` at the end.
    ///
    /// Each step has a view of its own: one that stays open keeps the file from using its free pages again.
    ///
    /// # Errors
    /// If a record is damaged, or the disk refuses. The store has then failed.
    pub fn scrub(&self, from: Revision, bytes: usize) -> Result<Option<Revision>, StoreError> {
        let disk = &self.shared.disk;
        if from == Revision::default() {
            drop_from_page_cache(&disk.health().path);
        }
        let (view, mut read) = (disk.view()?, 0);
        for stored in view.records_from(from)? {
            let (revision, record) = stored?;
            read += HEADER_BYTES + record.key.len() + record.value.len();
            if read >= bytes {
                return Ok(Some(revision.next()));
            }
        }
        Ok(None)
    }
}
