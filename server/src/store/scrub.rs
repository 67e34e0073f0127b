//! Background verification of stored records.

use std::path::Path;

use super::Reader;
use super::error::StoreError;
use super::record::{HEADER_BYTES, Revision};
use crate::data_dir::has_log;

impl Reader {
    /// Checks that the store file still exists, because writes to a deleted file succeed silently.
    ///
    /// # Errors
    ///
    /// If the file was deleted, marks the store as failed and returns an error.
    pub fn check_exists(&self) -> Result<(), StoreError> {
        let health = self.shared.disk.health();
        // If the whole data directory was deleted, the log is also missing. The replica detects and
        // reports that case, so it is ignored here.
        let is_deleted = health.path.try_exists().is_ok_and(|exists| !exists)
            && health.path.ancestors().nth(2).is_some_and(has_log);
        if is_deleted {
            Err(health.corrupt("it was deleted or renamed while in use".into()))
        } else {
            Ok(())
        }
    }

    /// Verifies about `bytes` bytes of records, starting at `from`. Returns the revision at which
    /// to resume, or `None` after the last record.
    ///
    /// Each step opens its own view, because a long-lived view would prevent redb from reusing free
    /// pages.
    ///
    /// # Errors
    ///
    /// Returns an error if a record is corrupt or unreadable. The store remains usable until
    /// [`fail`](Self::fail) is called, or until a request reads that record.
    pub fn scrub(&self, from: Revision, bytes: usize) -> Result<Option<Revision>, StoreError> {
        let disk = &self.shared.disk;
        if from == Revision::default() {
            drop_from_page_cache(&disk.health().path);
        }
        let view = disk.isolated_view()?;
        let mut read = 0;
        for stored in view.records_from(from)? {
            let (revision, record) = stored?;
            read += HEADER_BYTES + record.key.len() + record.value.len();
            if read >= bytes {
                return Ok(Some(revision.next()));
            }
        }
        Ok(None)
    }

    /// Waits until a snapshot or a backup has failed to read a record.
    pub async fn suspected(&self) {
        self.shared.disk.health().suspected.notified().await;
    }

    /// Marks the store as failed.
    pub fn fail(&self, error: StoreError) {
        self.shared.disk.health().fail(error);
    }
}

/// Evicts a file from the page cache, so that later reads come from the disk. Does nothing if the
/// file cannot be opened, or on systems other than Linux.
fn drop_from_page_cache(path: &Path) {
    #[cfg(target_os = "linux")]
    if let Ok(file) = std::fs::File::open(path) {
        // A failure only delays the detection of corruption.
        let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = path;
}
