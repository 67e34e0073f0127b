//! Restores that leave the archive unchanged: dry runs, and restores from a read-only store.

use object_store::PutMode;

use crate::archive::Archive;
use crate::error::{ArchiveError, Result};
use crate::names::TIMELINES_DIR;

impl Archive {
    /// Allows restores without write access to the archive. Such a restore does not record the new
    /// cluster's timeline.
    ///
    /// Restore every member to the same [`RecoveryTarget`](crate::RecoveryTarget). The cluster id
    /// is derived from the restored state, so members that were restored to different states reject
    /// each other's connections.
    pub fn read_only(mut self) -> Self {
        self.is_read_only = true;
        self
    }

    /// Makes restores run all their checks without writing the new cluster's timeline. Discard the
    /// restored directory afterward.
    pub fn dry_run(mut self) -> Self {
        self.bucket.is_dry_run = true;
        self
    }

    /// Checks that a restore can write its timeline, by creating and deleting an empty object. Call
    /// it before a long replay. It does nothing if the archive is [read-only](Self::read_only).
    ///
    /// # Errors
    /// Returns an error if the store is unreachable or rejects the write.
    pub fn check_writable(&self) -> Result<()> {
        let bucket = &self.bucket;
        // A mistyped URL must not create a directory.
        if self.is_read_only || bucket.dirs("")?.is_empty() {
            return Ok(());
        }
        let name = format!("{TIMELINES_DIR}/write-check");
        let written = bucket.write(&name, &[], PutMode::Create);
        written.map_err(|error| ArchiveError::NotWritable(error.into()))?;
        // A failed deletion is only a warning, because a restore does not need permission to delete
        // and readers ignore the test object.
        if let Err(error) = bucket.delete([name.clone()]) {
            tracing::warn!("cannot delete the empty test object {name} from the archive: {error}");
        }
        Ok(())
    }
}
