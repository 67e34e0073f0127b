//! All databases of this replica. Only recently used databases stay open, so an idle database uses
//! no resources other than its file.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};

use crate::files::database::{Database, Env};
use crate::files::directory::{DATABASES, files_with_prefix};
use crate::files::gate::Gate;
use crate::files::pages::PagesError;
use crate::files::stored::FileName;

/// The maximum number of open databases, if the file descriptor limit allows it.
const OPEN_MAX: u64 = 512;
/// The number of file descriptors to budget per database: twelve for the files of a busy database,
/// and twelve for client connections.
const FILES_PER_DATABASE: u64 = 24;
/// The interval between scans for databases to close.
const CLOSING_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between scans for files to verify.
const VERIFYING_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which large WALs are truncated.
const SHRINKING_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which each file is verified again, after its verification at startup.
const REVERIFY_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// The ratio of the verifier's idle time to its working time.
const PAUSE_FACTOR: u32 = 9;

/// All databases that have a local file or may get one, keyed by ID. This can include databases
/// that have been deleted or are not in the catalog yet.
pub struct Databases {
    all: Mutex<BTreeMap<u64, Arc<Database>>>,
    env: Arc<Env>,
}

impl Databases {
    /// Lists the database files in a replica's directory without opening them.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub fn find(directory: &Path) -> io::Result<Self> {
        let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let env = Arc::new(Env {
            directory: directory.to_owned(),
            gate: Arc::default(),
            activations: AtomicU64::default(),
            on_corruption: Arc::default(),
            open: Mutex::default(),
            open_max: OPEN_MAX.min(files_max / FILES_PER_DATABASE) as usize,
        });
        let paths = files_with_prefix(&directory.join(DATABASES), "")?;
        let mut names: Vec<_> = paths
            .iter()
            .filter_map(|path| FileName::from_path(path))
            .collect();
        names.sort();
        let mut all = BTreeMap::new();
        for name in names {
            let database = Arc::new(Database::new(name, Arc::clone(&env)));
            if let Some(older) = all.insert(database.id, database) {
                older.stored().mark_obsolete();
            }
        }
        let all = Mutex::new(all);
        Ok(Self { all, env })
    }

    /// Starts the threads that close, shrink and verify files. They exit when `self` is dropped.
    ///
    /// # Errors
    /// Returns an error if a thread cannot be started.
    pub fn start_maintenance(self: &Arc<Self>) -> io::Result<()> {
        self.repeat("sql-close", CLOSING_INTERVAL, |databases| {
            databases.env.close_excess(databases.env.open_max);
        })?;
        self.repeat("sql-shrink", SHRINKING_INTERVAL, Self::shrink_wals)?;
        self.repeat("sql-verify", VERIFYING_INTERVAL, Self::verify_due)
    }

    fn repeat(self: &Arc<Self>, name: &str, interval: Duration, work: fn(&Self)) -> io::Result<()> {
        let databases = Arc::downgrade(self);
        let repeat = move || {
            while let Some(databases) = databases.upgrade() {
                work(&databases);
                drop(databases);
                thread::sleep(interval);
            }
        };
        thread::Builder::new().name(name.into()).spawn(repeat)?;
        Ok(())
    }

    /// Returns the gate that guards the files.
    pub fn gate(&self) -> Arc<Gate> {
        Arc::clone(&self.env.gate)
    }

    /// Closes all files permanently, and waits for the requests that are still using a file to
    /// finish.
    pub fn close(&self) {
        self.env.gate.close();
        while self.env.gate.is_in_use() {
            // Also close the databases in the `open` list, because a deleted database may still be
            // open and is tracked only in that list.
            let open = std::mem::take(&mut *self.env.open.lock());
            for database in open.iter().filter_map(Weak::upgrade).chain(self.all()) {
                database.close();
            }
            thread::sleep(CLOSING_INTERVAL);
        }
    }

    /// Releases unused WAL space. Closed databases have no WAL.
    pub fn shrink_wals(&self) {
        let open = self.env.open.lock().clone();
        for database in open.iter().filter_map(Weak::upgrade) {
            database.shrink_wal();
        }
    }

    /// Verifies the databases that are due for verification, so that corruption is found even in
    /// unused databases.
    fn verify_due(&self) {
        // Use weak references, so that a database that is deleted during a long verification pass
        // can be removed before the pass ends.
        let databases: Vec<_> = self.all().iter().map(Arc::downgrade).collect();
        for database in databases {
            let started_at = Instant::now();
            let Some(database) = database.upgrade().filter(|candidate| is_due(candidate)) else {
                continue;
            };
            if let Err(error) = verify(&database) {
                apps_common::log!("cannot read database {}: {error}", database.name);
            }
            drop(database);
            thread::sleep(started_at.elapsed() * PAUSE_FACTOR);
        }
    }

    /// Returns [`Env::activations`].
    pub fn activations(&self) -> u64 {
        self.env.activations.load(Ordering::Relaxed)
    }

    /// Returns the replica's directory.
    pub fn directory(&self) -> &Path {
        &self.env.directory
    }

    /// Returns the database with this ID, if any.
    pub fn get(&self, id: u64) -> Option<Arc<Database>> {
        self.all.lock().get(&id).cloned()
    }

    /// Returns the database with this ID, adding it if necessary.
    pub fn get_or_add(&self, id: u64, name: &str) -> Arc<Database> {
        let new = || {
            let name = FileName {
                id,
                generation: 0,
                database: name.to_owned(),
            };
            Arc::new(Database::new(name, Arc::clone(&self.env)))
        };
        Arc::clone(self.all.lock().entry(id).or_insert_with(new))
    }

    /// Returns all databases.
    pub fn all(&self) -> Vec<Arc<Database>> {
        self.all.lock().values().cloned().collect()
    }

    /// Removes the databases whose IDs match `is_deleted`. Each file is deleted once it is no
    /// longer in use.
    pub fn remove(&self, is_deleted: impl Fn(u64) -> bool) {
        let deleted: Vec<_> = self
            .all
            .lock()
            .extract_if(.., |id, _| is_deleted(*id))
            .collect();
        for (_, database) in deleted {
            database.stored().mark_obsolete();
        }
    }

    /// Waits until corruption is found. Returns immediately if corruption has been found since the
    /// previous call.
    pub async fn corruption_found(&self) {
        self.env.on_corruption.notified().await;
    }
}

fn is_due(database: &Database) -> bool {
    let expected = database.expected().index;
    let Some(index) = database.index() else {
        return false;
    };
    let is_old = |time: Option<Instant>| time.is_none_or(|time| time.elapsed() > REVERIFY_INTERVAL);
    expected > 0 && (index < expected || is_old(*database.stored().verified_at.lock()))
}

/// Verifies a database. Corruption is not returned as an error, because it is already logged when
/// the file is marked as corrupt.
fn verify(database: &Arc<Database>) -> Result<(), PagesError> {
    let verified = database.open().and_then(|file| {
        let time = file.verify()?;
        *file.stored.verified_at.lock() = Some(time);
        Ok(())
    });
    match verified {
        Err(PagesError::Corrupt(_) | PagesError::Closed) => Ok(()),
        other => other,
    }
}
