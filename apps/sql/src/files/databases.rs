//! All databases of this replica. An idle one costs a file: only the busiest stay open.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Resource, getrlimit};
use tokio::sync::Notify;

use crate::files::database::Database;
use crate::files::directory::{DATABASES, files_that_begin};
use crate::files::gate::Gate;
use crate::files::pages::PagesError;
use crate::files::stored::{FileName, StoredFile};
use crate::files::turns::lock;

/// The number of databases that stay open, if the process may open enough files.
const OPEN_MAX: u64 = 512;
/// A busy database has twelve files open. As many are left for clients.
const FILES_EACH: u64 = 24;
/// The time between two looks for databases to close.
const CLOSING_INTERVAL: Duration = Duration::from_millis(50);
/// The time between two looks for files to verify.
const VERIFYING_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which large WALs are truncated.
const SHRINKING_INTERVAL: Duration = Duration::from_secs(5);
/// Each file is verified after a start, and then again after this time.
const VERIFIED_FOR: Duration = Duration::from_secs(24 * 60 * 60);
/// After each file, the verifier pauses so many times as long as it has worked.
const PAUSE_FACTOR: u32 = 9;

/// All databases that have a file here or may get one, by their ids. Some may be deleted, or not yet be in the catalog.
pub struct Databases {
    all: Mutex<BTreeMap<u64, Arc<Database>>>,
    common: Arc<Common>,
}

/// The replica's directory and its list of open databases. Each database refers to them.
pub struct Common {
    /// The replica's directory.
    pub directory: PathBuf,
    /// Guards the access to the files.
    pub gate: Arc<Gate>,
    on_damage: Arc<Notify>,
    open: Mutex<VecDeque<Weak<Database>>>,
    open_max: usize,
}

impl Databases {
    /// Finds the files in a replica's directory, and opens none.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn find(directory: &Path) -> io::Result<Self> {
        let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let common = Arc::new(Common {
            directory: directory.to_owned(),
            gate: Arc::default(),
            on_damage: Arc::default(),
            open: Mutex::default(),
            open_max: OPEN_MAX.min(files_max / FILES_EACH) as usize,
        });
        let paths = files_that_begin(&directory.join(DATABASES), "")?;
        let mut names = Vec::from_iter(paths.iter().filter_map(|path| FileName::of(path)));
        names.sort();
        let mut all = BTreeMap::new();
        for name in names {
            let database = Arc::new(Database::new(name, Arc::clone(&common)));
            if let Some(older) = all.insert(database.id, database) {
                older.stored().give_up();
            }
        }
        let all = Mutex::new(all);
        Ok(Self { all, common })
    }

    /// Starts the threads that close, shrink and verify files. They end when the databases are
    /// dropped.
    ///
    /// # Errors
    /// If a thread can't be started.
    pub fn look_after(self: &Arc<Self>) -> io::Result<()> {
        self.repeat("sql-close", CLOSING_INTERVAL, |databases| {
            databases.common.close_beyond(databases.common.open_max);
        })?;
        self.repeat("sql-shrink", SHRINKING_INTERVAL, Self::shrink_wals)?;
        self.repeat("sql-verify", VERIFYING_INTERVAL, Self::verify_due)
    }

    fn repeat(self: &Arc<Self>, name: &str, interval: Duration, work: fn(&Self)) -> io::Result<()> {
        let databases = Arc::downgrade(self);
        let repeat = move || {
            while databases.upgrade().map(|strong| work(&strong)).is_some() {
                thread::sleep(interval);
            }
        };
        thread::Builder::new().name(name.into()).spawn(repeat)?;
        Ok(())
    }

    /// Returns the gate that guards the files.
    pub fn gate(&self) -> Arc<Gate> {
        Arc::clone(&self.common.gate)
    }

    /// Closes all files permanently, and waits for the requests that still use one.
    pub fn close(&self) {
        self.common.gate.close();
        while self.common.gate.is_in_use() {
            // Deleted databases may still be open, but are only in this list.
            let open = std::mem::take(&mut *lock(&self.common.open));
            for database in open.iter().filter_map(Weak::upgrade).chain(self.all()) {
                database.close();
            }
            thread::sleep(CLOSING_INTERVAL);
        }
    }

    /// Releases unused WAL space. Closed databases have no WAL.
    pub fn shrink_wals(&self) {
        let open = lock(&self.common.open).clone();
        for database in open.iter().filter_map(Weak::upgrade) {
            database.shrink_wal();
        }
    }

    /// Finds damage in databases that nobody uses.
    fn verify_due(&self) {
        // A deleted database must not wait for the end of a long pass.
        for database in Vec::from_iter(self.all().iter().map(Arc::downgrade)) {
            let begun = Instant::now();
            let Some(database) = database.upgrade().filter(|candidate| is_due(candidate)) else {
                continue;
            };
            if let Err(error) = verify(&database) {
                apps_group::log!("the database {} can't be read: {error}", database.name);
            }
            drop(database);
            thread::sleep(begun.elapsed() * PAUSE_FACTOR);
        }
    }

    /// Returns the replica's directory.
    pub fn directory(&self) -> &Path {
        &self.common.directory
    }

    /// Returns a database, if it is known here.
    pub fn get(&self, id: u64) -> Option<Arc<Database>> {
        lock(&self.all).get(&id).cloned()
    }

    /// Returns a database, and adds it if it is new here.
    pub fn get_or_add(&self, id: u64, name: &str) -> Arc<Database> {
        let new = || {
            let name = FileName {
                id,
                generation: 0,
                database: name.to_owned(),
            };
            Arc::new(Database::new(name, Arc::clone(&self.common)))
        };
        Arc::clone(lock(&self.all).entry(id).or_insert_with(new))
    }

    /// Returns all databases.
    pub fn all(&self) -> Vec<Arc<Database>> {
        lock(&self.all).values().cloned().collect()
    }

    /// Removes the databases with such ids. Each file goes once nobody uses it.
    pub fn remove(&self, is_deleted: impl Fn(u64) -> bool) {
        let deleted = Vec::from_iter(lock(&self.all).extract_if(.., |id, _| is_deleted(*id)));
        for (_, database) in deleted {
            database.stored().give_up();
        }
    }

    /// Waits until damage is found. Damage since the last wait counts, too.
    pub async fn damage_found(&self) {
        self.common.on_damage.notified().await;
    }
}

fn is_due(database: &Database) -> bool {
    let (expected, Some(index)) = (database.expected().index, database.index()) else {
        return false;
    };
    let is_old = |at: Option<Instant>| at.is_none_or(|at| at.elapsed() > VERIFIED_FOR);
    expected > 0 && (index < expected || is_old(*lock(&database.stored().verified_at)))
}

/// Damage is no error here: it is told where it is marked.
fn verify(database: &Arc<Database>) -> Result<(), PagesError> {
    let verified = database.open().and_then(|file| {
        let at = file.verify()?;
        *lock(&file.stored.verified_at) = Some(at);
        Ok(())
    });
    match verified {
        Err(PagesError::Damaged(_) | PagesError::Closed) => Ok(()),
        other => other,
    }
}

impl Common {
    /// Returns what is remembered of a file that is new here.
    pub fn stored_file(&self, name: FileName) -> Arc<StoredFile> {
        let (gate, on_damage) = (Arc::clone(&self.gate), Arc::clone(&self.on_damage));
        Arc::new(StoredFile::new(&self.directory, name, gate, on_damage))
    }

    /// Notes an open database. To close one takes flushes, so the caller does that only if the thread for it falls behind.
    pub fn has_opened(&self, database: &Arc<Database>) {
        lock(&self.open).push_back(Arc::downgrade(database));
        self.close_beyond(self.open_max + self.open_max / 4);
    }

    /// Each database that was used gets a second chance.
    fn close_beyond(&self, count: usize) {
        let attempts = 2 * lock(&self.open).len();
        for _ in 0..attempts {
            let mut open = lock(&self.open);
            let Some(oldest) = (open.len() > count).then(|| open.pop_front()).flatten() else {
                return;
            };
            drop(open);
            if oldest.upgrade().is_some_and(|database| !database.close_if_idle()) {
                lock(&self.open).push_back(oldest);
            }
        }
    }
}
