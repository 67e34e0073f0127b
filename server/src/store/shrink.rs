//! Online defragmentation. redb reuses free pages, but it can truncate only the part of the file
//! that follows the last used page. That page may be near the end of a mostly empty file.
//!
//! Records are copied to a new file in batches while the old file continues to serve reads and
//! writes. The new file then replaces the old file. At that point both files contain the same
//! records, so the store is consistent whichever file survives a crash. Open views keep reading
//! from the old file until they are closed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::Shared;
use super::disk::Disk;
use super::error::{ShrinkError, StoreError};
use super::record::Revision;

/// The file is defragmented automatically when its size exceeds this multiple of the total record
/// size, plus [`SPARE_BYTES`]. A newly defragmented file is below that threshold even in the worst
/// case.
const WASTE_FACTOR: u64 = 4;
const SPARE_BYTES: u64 = 64 << 20;
/// The number of bytes copied per step. New records are not flushed during a step.
const CHUNK_BYTES: usize = 4 << 20;
/// The free space required for a step, including headroom for client writes.
pub(super) const FREE_BYTES_MIN: u64 = 32 << 20;
/// The backoff before automatic defragmentation is retried after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// The reply channel of a defragmentation request.
pub type ShrinkReply = oneshot::Sender<Result<(), ShrinkError>>;

/// Defragments the file on request, or automatically when enough space is wasted.
pub struct Defragmenter {
    copy: Option<PartialCopy>,
    /// Pending defragmentation requests.
    pub(super) pending: Vec<ShrinkReply>,
    /// The file size after the last defragmentation. The file is not defragmented automatically
    /// again until its size has doubled.
    bytes_after: u64,
    retry_at: Instant,
}

impl Defragmenter {
    /// Creates the initial state, removing any partial copy left by a crash.
    pub fn new(shared: &Shared) -> Self {
        // If removal fails, the next defragmentation also fails and reports the error.
        drop(remove(&path(shared)));
        Self { copy: None, pending: Vec::new(), bytes_after: 0, retry_at: Instant::now() }
    }

    /// Returns whether a copy is in progress. No records may be removed from the file until the
    /// copy finishes.
    pub fn is_in_progress(&self) -> bool {
        self.copy.is_some()
    }

    /// Returns whether a defragmentation step is due.
    pub fn is_due(&mut self, shared: &Shared) -> bool {
        self.pending.extend(shared.signal.take_shrink_requests());
        self.is_in_progress() || !self.pending.is_empty() || self.is_worthwhile(shared)
    }

    fn is_worthwhile(&self, shared: &Shared) -> bool {
        let bytes = shared.disk.file_bytes();
        let records = shared.read().bytes;
        bytes > WASTE_FACTOR * records + SPARE_BYTES
            && bytes >= 2 * self.bytes_after
            && Instant::now() >= self.retry_at
    }

    /// Runs the next step if one is due, and returns whether it did.
    pub fn step(&mut self, shared: &Shared) -> bool {
        if !self.is_due(shared) {
            return false;
        }
        let outcome = match self.copy_batch(shared) {
            Ok(false) => return true,
            Ok(true) => {
                self.bytes_after = shared.disk.file_bytes();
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

    /// Copies the next batch of records. Returns whether the new file has replaced the old one.
    fn copy_batch(&mut self, shared: &Shared) -> Result<bool, ShrinkError> {
        if !shared.disk.space().has_unreserved(FREE_BYTES_MIN) {
            return Err(ShrinkError::NoRoom);
        }
        let copy = match &mut self.copy {
            Some(copy) => copy,
            none => none.insert(PartialCopy::create(path(shared))?),
        };
        if !copy.copy_batch(&shared.disk)? {
            return Ok(false);
        }
        let has_replaced = copy.replace(&shared.disk)?;
        if !has_replaced {
            // A snapshot replaced all records during the copy, so start over.
            self.copy = None;
        }
        Ok(has_replaced)
    }
}

fn path(shared: &Shared) -> PathBuf {
    shared.disk.health().path.with_extension("smaller")
}

/// Removes a file if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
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
        remove(&path)
            .map_err(|error| StoreError::from_redb(&path, "remove", redb::Error::Io(error)))?;
        Ok(Self { disk: Disk::open(&path)?, path, next: Revision::default() })
    }

    /// Copies the next batch of records. Returns whether the copy is complete.
    fn copy_batch(&mut self, old: &Disk) -> Result<bool, StoreError> {
        let view = old.view()?;
        let mut chunk = Vec::new();
        let mut bytes = 0;
        for record in view.records_from(self.next)? {
            let (revision, record) = record?;
            bytes += record.bytes();
            self.next = revision.next();
            chunk.push((revision, record));
            if bytes >= CHUNK_BYTES {
                break;
            }
        }
        let write = self.disk.write()?;
        write.insert(&chunk)?;
        write.finish()?;
        Ok(bytes < CHUNK_BYTES)
    }

    /// Replaces the old file with the new file, provided that both contain the same records.
    fn replace(&mut self, old: &Disk) -> Result<bool, StoreError> {
        // Block all other writes to the old file.
        let old_write = old.write()?;
        while !self.copy_batch(old)? {}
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
        drop(remove(&self.path));
    }
}
