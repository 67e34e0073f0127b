//! Makes the file smaller. redb uses free pages again, but a file ends behind its last page in use, which may be anywhere.
//!
//! The records are copied into a new file, some at a time, while reads and writes go on with the old one. Then the new file takes
//! the old one's place. At that moment both have the same records, so a crash may leave either. Views that are open keep the
//! old file until they are closed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::Shared;
use super::disk::Disk;
use super::error::{ShrinkError, StoreError};
use super::record::Revision;

/// The file shrinks by itself if it has more than so many times the bytes of its records, and [`SPARE_BYTES`] besides. A new
/// file has less, also with unfavorable records.
const WASTE: u64 = 4;
const SPARE_BYTES: u64 = 64 << 20;
/// The bytes that are copied in one step. The next records wait meanwhile to be written to the file.
const PORTION_BYTES: usize = 4 << 20;
/// The free space that a step needs. It leaves room for what clients write.
pub(super) const ROOM_BYTES: u64 = 32 << 20;
/// Time after a failure before the file shrinks by itself again.
const REST: Duration = Duration::from_secs(600);

/// The answer to a request to shrink the file.
pub type Answer = oneshot::Sender<Result<(), ShrinkError>>;

/// Shrinks the file when that is worth it, or when somebody asks for it.
pub struct Shrinking {
    copy: Option<Copy>,
    /// Those who have asked for it.
    pub(super) waiting: Vec<Answer>,
    /// The size of the file after it has shrunk. It shrinks by itself again only once it has twice that size.
    bytes_after: u64,
    rests_until: Instant,
}

impl Shrinking {
    /// Removes what a crash has left.
    pub fn new(shared: &Shared) -> Self {
        // If that fails, so does the next copy, and says why.
        drop(remove(&path(shared)));
        Self {
            copy: None,
            waiting: Vec::new(),
            bytes_after: 0,
            rests_until: Instant::now(),
        }
    }

    /// Returns whether records are being copied. None may be removed from the file until that has ended.
    pub fn is_under_way(&self) -> bool {
        self.copy.is_some()
    }

    /// Returns whether there is something to do.
    pub fn is_due(&mut self, shared: &Shared) -> bool {
        self.waiting.extend(shared.signal.asked_to_shrink());
        self.is_under_way() || !self.waiting.is_empty() || self.is_worth_it(shared)
    }

    fn is_worth_it(&self, shared: &Shared) -> bool {
        let (bytes, records) = (shared.disk.file_bytes(), shared.read().bytes);
        bytes > WASTE * records + SPARE_BYTES
            && bytes >= 2 * self.bytes_after
            && Instant::now() >= self.rests_until
    }

    /// Does the next step, if there is one. Returns whether it did something.
    pub fn step(&mut self, shared: &Shared) -> bool {
        if !self.is_due(shared) {
            return false;
        }
        let outcome = match self.copy_some(shared) {
            Ok(false) => return true,
            Ok(true) => {
                self.bytes_after = shared.disk.file_bytes();
                tracing::info!(bytes = self.bytes_after, "the store's file has shrunk");
                Ok(())
            }
            Err(error) => {
                tracing::warn!(%error, "the store's file doesn't shrink");
                self.rests_until = Instant::now() + REST;
                Err(error)
            }
        };
        self.copy = None;
        for answer in self.waiting.drain(..) {
            // Whoever has asked may be gone.
            let _ = answer.send(outcome.clone());
        }
        true
    }

    /// Copies the next records. Returns whether the new file has taken the old one's place.
    fn copy_some(&mut self, shared: &Shared) -> Result<bool, ShrinkError> {
        if !shared.disk.space().has_unreserved(ROOM_BYTES) {
            return Err(ShrinkError::NoRoom);
        }
        let copy = match &mut self.copy {
            Some(copy) => copy,
            none => none.insert(Copy::begin(path(shared))?),
        };
        if !copy.next(&shared.disk)? {
            return Ok(false);
        }
        let has_replaced = copy.replace(&shared.disk)?;
        if !has_replaced {
            // A snapshot has taken the place of all records meanwhile.
            self.copy = None;
        }
        Ok(has_replaced)
    }
}

fn path(shared: &Shared) -> PathBuf {
    shared.disk.health().path.with_extension("smaller")
}

/// Removes a file, if it is there.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// A new file with a part of the records.
struct Copy {
    path: PathBuf,
    disk: Disk,
    /// The first revision that isn't copied yet.
    next: Revision,
}

impl Copy {
    fn begin(path: PathBuf) -> Result<Self, StoreError> {
        remove(&path).map_err(|error| StoreError::of(&path, "remove", redb::Error::Io(error)))?;
        Ok(Self {
            disk: Disk::open(&path)?,
            path,
            next: Revision::default(),
        })
    }

    /// Copies the next records. Returns whether there are no more.
    fn next(&mut self, old: &Disk) -> Result<bool, StoreError> {
        let view = old.view()?;
        let (mut portion, mut bytes) = (Vec::new(), 0);
        for record in view.records_from(self.next)? {
            let (revision, record) = record?;
            bytes += record.bytes();
            self.next = revision.next();
            portion.push((revision, record));
            if bytes >= PORTION_BYTES {
                break;
            }
        }
        let write = self.disk.write()?;
        write.insert(&portion)?;
        write.finish()?;
        Ok(bytes < PORTION_BYTES)
    }

    /// Lets this file take the place of the old one, if it has the same records.
    fn replace(&mut self, old: &Disk) -> Result<bool, StoreError> {
        // Until this is dropped, nobody else changes the old file.
        let held = old.write()?;
        while !self.next(old)? {}
        let write = self.disk.write()?;
        if write.sum() != held.sum() {
            return Ok(false);
        }
        write.commit(&old.point()?)?;
        old.replace(&self.disk, &self.path)?;
        Ok(true)
    }
}

impl Drop for Copy {
    fn drop(&mut self) {
        // If the copy has taken the old file's place, nothing has this name. Otherwise the next start removes what is left here.
        drop(remove(&self.path));
    }
}
