//! Online defragmentation. redb reuses free pages, but it can truncate only the part of the file
//! that follows the last used page. That page may be near the end of a mostly empty file.
//!
//! Records are copied to a new file in batches while the old file continues to serve reads and
//! writes. The new file then replaces the old file. At that point both files contain the same
//! records, so the store is consistent whichever file survives a crash. Open views keep reading
//! from the old file until they are closed.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::Shared;
use super::disk::Disk;
use super::error::{DefragmentError, StoreError};
use super::record::Revision;
use crate::data_dir::remove_if_exists;

/// The file is defragmented automatically when its size exceeds this multiple of the total record
/// size, plus [`SPARE_BYTES`]. A newly defragmented file is below that threshold even in the worst
/// case.
const WASTE_FACTOR: u64 = 4;
const SPARE_BYTES: u64 = 64 << 20;
/// The number of bytes copied per step. New records are not flushed during a step.
const BATCH_BYTES: usize = 4 << 20;
/// The free space required for a step, including headroom for client writes.
pub(super) const COPY_FREE_BYTES_MIN: u64 = 32 << 20;
/// The backoff before automatic defragmentation is retried after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// The reply channel of a defragmentation request.
pub type DefragmentReply = oneshot::Sender<Result<(), DefragmentError>>;

/// Defragments the file on request, or automatically when enough space is wasted.
pub struct Defragmenter {
    copy: Option<PartialCopy>,
    /// Pending defragmentation requests.
    pub(super) pending: Vec<DefragmentReply>,
    /// The sizes of the file and of its records after the last defragmentation. The next automatic
    /// one waits until the first has doubled or the second has halved, so that it cannot loop.
    bytes_after: u64,
    records_after: u64,
    retry_at: Instant,
}

impl Defragmenter {
    /// Creates the initial state, removing any partial copy left by a crash.
    pub fn new(shared: &Shared) -> Self {
        // If removal fails, the next defragmentation also fails and reports the error.
        drop(remove_if_exists(&path(shared)));
        Self {
            copy: None,
            pending: Vec::new(),
            bytes_after: 0,
            records_after: 0,
            retry_at: Instant::now(),
        }
    }

    /// Returns whether a copy is in progress. No records may be removed from the file until the
    /// copy finishes.
    pub fn is_in_progress(&self) -> bool {
        self.copy.is_some()
    }

    /// Collects the new requests, and returns whether a step is due.
    pub fn is_due(&mut self, shared: &Shared) -> bool {
        self.pending.extend(shared.signal.take_defragment_requests());
        self.is_in_progress() || !self.pending.is_empty() || self.is_worthwhile(shared)
    }

    fn is_worthwhile(&self, shared: &Shared) -> bool {
        let bytes = shared.disk.file_bytes();
        let records = shared.read().bytes;
        bytes > WASTE_FACTOR * records + SPARE_BYTES
            && (bytes >= 2 * self.bytes_after || 2 * records < self.records_after)
            && Instant::now() >= self.retry_at
    }

    /// Runs the next step if one is due, and returns whether it did.
    pub fn step(&mut self, shared: &Shared) -> bool {
        if !self.is_due(shared) {
            return false;
        }
        let outcome = match self.advance(shared) {
            Ok(Progress::Partial) => return true,
            Ok(Progress::Complete) => {
                self.bytes_after = shared.disk.file_bytes();
                self.records_after = shared.read().bytes;
                tracing::info!(bytes = self.bytes_after, "defragmented the store");
                Ok(())
            }
            Err(error) => {
                tracing::warn!(%error, "cannot defragment the store");
                self.retry_at = Instant::now() + RETRY_INTERVAL;
                Err(error)
            }
        };
        self.copy = None;
        for reply in self.pending.drain(..) {
            // The requester may have disconnected.
            let _ = reply.send(outcome.clone());
        }
        true
    }

    /// Copies the next batch of records, and replaces the file after the last one.
    fn advance(&mut self, shared: &Shared) -> Result<Progress, DefragmentError> {
        if !shared.disk.space().has_unreserved(COPY_FREE_BYTES_MIN) {
            return Err(DefragmentError::NoRoom);
        }
        let copy = match &mut self.copy {
            Some(copy) => copy,
            none => none.insert(PartialCopy::create(path(shared))?),
        };
        if copy.copy_batch(&shared.disk)? == Progress::Partial {
            return Ok(Progress::Partial);
        }
        if copy.replace_if_equal(&shared.disk)? {
            return Ok(Progress::Complete);
        }
        tracing::info!("the store was restored during its defragmentation, which starts again");
        self.copy = None;
        Ok(Progress::Partial)
    }
}

fn path(shared: &Shared) -> PathBuf {
    shared.disk.health().path.with_extension("smaller")
}

#[derive(PartialEq)]
enum Progress {
    Partial,
    Complete,
}

/// A partially written replacement file.
struct PartialCopy {
    path: PathBuf,
    disk: Disk,
    /// The first revision that has not been copied yet.
    next: Revision,
}

impl PartialCopy {
    fn create(path: PathBuf) -> Result<Self, StoreError> {
        remove_if_exists(&path)
            .map_err(|error| StoreError::from_redb(&path, "remove", redb::Error::Io(error)))?;
        Ok(Self { disk: Disk::open(&path)?, path, next: Revision::default() })
    }

    fn copy_batch(&mut self, old: &Disk) -> Result<Progress, StoreError> {
        let view = old.view()?;
        let mut batch = Vec::new();
        let mut bytes = 0;
        for record in view.records_from(self.next)? {
            let (revision, record) = record?;
            bytes += record.bytes();
            self.next = revision.next();
            batch.push((revision, record));
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        let write = self.disk.write()?;
        write.insert(&batch)?;
        write.finish()?;
        Ok(if bytes < BATCH_BYTES { Progress::Complete } else { Progress::Partial })
    }

    /// Replaces the old file if the new one contains the same records, and returns whether it did.
    fn replace_if_equal(&mut self, old: &Disk) -> Result<bool, StoreError> {
        // Block all other writes to the old file.
        let old_write = old.write()?;
        while self.copy_batch(old)? == Progress::Partial {}
        let write = self.disk.write()?;
        if write.sum() != old_write.sum() {
            return Ok(false);
        }
        write.commit(&old.checkpoint()?)?;
        old.replace(&self.disk, &self.path)?;
        Ok(true)
    }
}

impl Drop for PartialCopy {
    fn drop(&mut self) {
        // After a successful replacement, the path no longer exists. If removal fails, the file is
        // removed on the next start.
        drop(remove_if_exists(&self.path));
    }
}
