//! A database file and the metadata that this replica keeps for it, even while the file is closed.
//!
//! A file is never replaced in place, because SQLite derives the names of its auxiliary files from
//! the file name. The replacement file has the next *generation* number in its name:
//! `NAME.ID.GENERATION.sqlite`.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::files::directory::{DATABASES, aux_path};
use crate::files::gate::Gate;
use crate::files::pages::PagesError;

/// The name of a database's file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileName {
    /// The index of the entry that created the database. Unlike names, IDs are never reused.
    pub id: u64,
    /// The number of times that this replica has replaced the file.
    pub generation: u64,
    /// The name of the database.
    pub database: String,
}

impl FileName {
    /// Parses a path, or returns `None` if it is not a database file.
    pub fn from_path(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_str()?.strip_suffix(".sqlite")?;
        let (name, generation) = name.rsplit_once('.')?;
        let (database, id) = name.rsplit_once('.')?;
        Some(Self {
            id: id.parse().ok()?,
            generation: generation.parse().ok()?,
            database: database.to_owned(),
        })
    }

    /// Returns the path within a replica's directory.
    pub fn path(&self, directory: &Path) -> PathBuf {
        let name = format!("{}.{}.{}.sqlite", self.database, self.id, self.generation);
        directory.join(DATABASES).join(name)
    }
}

/// A database file that may be open, closed or missing.
pub struct StoredFile {
    /// The parsed file name.
    pub name: FileName,
    /// The file's path.
    pub path: PathBuf,
    /// The log index up to which the file contains all changes, unless the file is corrupt.
    pub index: AtomicU64,
    /// The hash of each page, in page order. The hash is 0 for pages that have not been verified or
    /// written since startup.
    pub hashes: Mutex<Vec<u64>>,
    /// The time of the last full verification.
    pub verified_at: Mutex<Option<Instant>>,
    /// Guards access to the path.
    pub gate: Arc<Gate>,
    corruption: OnceLock<String>,
    on_corruption: Arc<Notify>,
    is_obsolete: AtomicBool,
}

impl StoredFile {
    /// Creates the handle without accessing the file. `on_corruption` is notified when corruption
    /// is found.
    pub fn new(
        directory: &Path,
        name: FileName,
        gate: Arc<Gate>,
        on_corruption: Arc<Notify>,
    ) -> Self {
        Self {
            path: name.path(directory),
            name,
            index: AtomicU64::default(),
            hashes: Mutex::default(),
            verified_at: Mutex::default(),
            gate,
            corruption: OnceLock::new(),
            on_corruption,
            is_obsolete: AtomicBool::default(),
        }
    }

    /// Describes the corruption that was found, if any. A corrupt file is never used again.
    pub fn corruption(&self) -> Option<&str> {
        self.corruption.get().map(String::as_str)
    }

    /// Passes `result` through, and marks the file as corrupt if `result` is a corruption error.
    ///
    /// # Errors
    /// Returns the error in `result`. Corruption errors are converted to [`PagesError::Corrupt`].
    pub fn detect_corruption<T>(&self, result: Result<T, PagesError>) -> Result<T, PagesError> {
        let reason = match result {
            Err(error) if error.is_corruption() => error.to_string(),
            other => return other,
        };
        self.mark_corrupt(&reason);
        Err(PagesError::Corrupt(reason))
    }

    /// Marks the file as corrupt, which starts its repair. Only the first `reason` is recorded.
    pub fn mark_corrupt(&self, reason: &str) {
        if self.corruption.set(reason.to_owned()).is_ok() {
            apps_common::log!("database {} is corrupt: {reason}", self.name.database);
            self.on_corruption.notify_one();
        }
    }

    /// Marks the file for removal once it is no longer in use.
    pub fn mark_obsolete(&self) {
        self.is_obsolete.store(true, Ordering::Relaxed);
    }

    /// Removes the file and its auxiliary files. Failures are only logged, because leftover files
    /// just waste space.
    pub fn remove(&self) {
        for path in ["-wal", "-shm", ""].map(|suffix| aux_path(&self.path, suffix)) {
            match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    apps_common::log!("cannot remove {}: {error}", path.display());
                }
                _ => {}
            }
        }
    }
}

impl Drop for StoredFile {
    fn drop(&mut self) {
        // If the gate is closed, the next state machine finds and removes the file.
        if *self.is_obsolete.get_mut()
            && let Ok(_permit) = self.gate.enter()
        {
            self.remove();
        }
    }
}
