//! The file of one database, and what this replica remembers of it, also while it is closed.
//!
//! A file is never replaced under its own name, because SQLite finds the files beside it by that name. The next one has the next
//! *generation* in its name: `NAME.ID.GENERATION.sqlite`.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use tokio::sync::Notify;

use crate::files::directory::{DATABASES, beside};
use crate::files::gate::Gate;
use crate::files::pages::PagesError;

/// The name of a database's file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileName {
    /// The index of the entry that has created the database. A name can come back, but an id never does.
    pub id: u64,
    /// The number of times that this replica has replaced the file.
    pub generation: u64,
    /// The name of the database.
    pub database: String,
}

impl FileName {
    /// Returns `None` for other files.
    pub fn of(path: &Path) -> Option<Self> {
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

/// A file that may be open, closed, or missing.
pub struct StoredFile {
    /// Its name.
    pub name: FileName,
    /// Its path.
    pub path: PathBuf,
    /// The file has at least the changes up to this index, unless it is damaged.
    pub index: AtomicU64,
    /// The hash of each page, the first page first. It is 0 for a page that was neither verified nor written since the start.
    pub hashes: Mutex<Vec<u64>>,
    /// When all pages were last compared with their checksum.
    pub verified_at: Mutex<Option<Instant>>,
    /// Guards the access to its path.
    pub gate: Arc<Gate>,
    damage: OnceLock<String>,
    on_damage: Arc<Notify>,
    is_obsolete: AtomicBool,
}

impl StoredFile {
    /// Touches no file. `on_damage` is told when damage is found.
    pub fn new(directory: &Path, name: FileName, gate: Arc<Gate>, on_damage: Arc<Notify>) -> Self {
        Self {
            path: name.path(directory),
            name,
            index: AtomicU64::default(),
            hashes: Mutex::default(),
            verified_at: Mutex::default(),
            gate,
            damage: OnceLock::new(),
            on_damage,
            is_obsolete: AtomicBool::default(),
        }
    }

    /// Returns the damage that was found. Such a file is never used again.
    pub fn damage(&self) -> Option<&str> {
        self.damage.get().map(String::as_str)
    }

    /// Passes a result on. If it tells of damage, the file is marked.
    ///
    /// # Errors
    /// That of the result. Damage becomes [`PagesError::Damaged`].
    pub fn watch<T>(&self, result: Result<T, PagesError>) -> Result<T, PagesError> {
        let finding = match result {
            Err(error) if error.is_damage() => error.to_string(),
            other => return other,
        };
        if self.damage.set(finding.clone()).is_ok() {
            apps_group::log!("the database {} is damaged: {finding}", self.name.database);
            self.on_damage.notify_one();
        }
        Err(PagesError::Damaged(finding))
    }

    /// Lets the file be removed once nobody uses it.
    pub fn give_up(&self) {
        self.is_obsolete.store(true, Ordering::Relaxed);
    }

    /// Removes the file and those beside it. A file that stays only takes room, so failures are only told.
    pub fn remove(&self) {
        for path in ["-wal", "-shm", ""].map(|suffix| beside(&self.path, suffix)) {
            match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    apps_group::log!("{} can't be removed: {error}", path.display());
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
