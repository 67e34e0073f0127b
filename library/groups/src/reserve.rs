//! The disk space that a host sets aside, so that a group can leave a full disk.
//!
//! The log of a group needs space to commit its deletion, and the host needs some for the
//! departure. The reserve consists of several files, and each is deleted only just before a write
//! is repeated, because the other groups soon take any space that is left.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use littleraft::disk::Disk;
use littleraft::internal::Host;
use littleraft_core::Instant;
use parking_lot::Mutex;

pub(crate) const RESERVE_BYTES: usize = 4 << 20;
const FILES: usize = 8;
/// How long the request for a deletion counts, and how long the lack of space for it is reported.
const LIFETIME: Duration = Duration::from_secs(5);

pub(crate) struct Reserve {
    host: Arc<dyn Host>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    file_bytes: usize,
    /// Held while the files change.
    files: Mutex<()>,
    /// The groups that are being deleted, each with the end of that state.
    deletions: Mutex<BTreeMap<u64, Instant>>,
    exhausted_until: Mutex<Instant>,
}

/// The writer that needs space.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Purpose {
    /// A log, which must leave one file for the departure.
    Commit,
    Departure,
}

impl Reserve {
    pub(crate) fn new(
        host: Arc<dyn Host>,
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        bytes: usize,
    ) -> Self {
        let (files, deletions, exhausted_until) = Default::default();
        Self { host, disk, dir, file_bytes: bytes / FILES, files, deletions, exhausted_until }
    }

    /// Lets the log of a group use the reserve for a few seconds.
    pub(crate) fn expect_deletion(&self, group: u64) {
        self.deletions.lock().insert(group, self.host.monotonic() + LIFETIME);
    }

    pub(crate) fn expects_deletion(&self, group: u64) -> bool {
        self.deletions.lock().get(&group).is_some_and(|until| self.host.monotonic() < *until)
    }

    /// Returns whether a write has recently failed in spite of the reserve.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.host.monotonic() < *self.exhausted_until.lock()
    }

    /// Runs `write`, and frees a file for another attempt as long as its error `is_full`.
    pub(crate) fn spend<T, E>(
        &self,
        purpose: Purpose,
        mut write: impl FnMut() -> Result<T, E>,
        is_full: impl Fn(&E) -> bool,
    ) -> Result<T, E> {
        let mut files = usize::from(purpose == Purpose::Commit)..FILES;
        loop {
            let outcome = write();
            if !outcome.as_ref().is_err_and(&is_full) {
                return outcome;
            }
            if !files.any(|number| self.release(number)) {
                *self.exhausted_until.lock() = self.host.monotonic() + LIFETIME;
                return outcome;
            }
        }
    }

    /// Takes back the space of a group that has left, before the others do.
    pub(crate) fn reclaim(&self, group: u64) {
        self.deletions.lock().remove(&group);
        self.refill();
    }

    /// Creates the missing files that fit, unless a deletion may need the free space.
    pub(crate) fn refill(&self) {
        let now = self.host.monotonic();
        self.deletions.lock().retain(|_, until| now < *until);
        if self.deletions.lock().is_empty()
            && let Err(error) = self.create_missing()
        {
            tracing::debug!(%error, "cannot fill {}", self.dir.display());
        }
    }

    fn create_missing(&self) -> io::Result<()> {
        let _files = self.files.lock();
        let existing = self.disk.list(&self.dir)?;
        let names = (0..FILES).map(|number| number.to_string());
        for name in names.filter(|name| !existing.contains(name)) {
            if self.disk.free_bytes(&self.dir).is_some_and(|free| free < 2 * self.file_bytes as u64)
            {
                break;
            }
            let path = self.dir.join(name);
            if let Err(error) =
                self.disk.replace_file(&path, &littleraft_wal::noise(self.file_bytes))
            {
                return self.disk.remove(&path.with_extension("tmp")).and(Err(error));
            }
        }
        Ok(())
    }

    /// Returns whether the file has existed.
    fn release(&self, number: usize) -> bool {
        let _files = self.files.lock();
        let removed = self.disk.remove(&self.dir.join(number.to_string()));
        removed.and_then(|()| self.disk.sync_dir(&self.dir)).is_ok()
    }
}
