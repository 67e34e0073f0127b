//! Checks stored records that nobody has asked for.

use little_raft::heal::drop_from_page_cache;

use super::Reader;
use super::error::StoreError;
use super::record::{HEADER_BYTES, Revision};

impl Reader {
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
