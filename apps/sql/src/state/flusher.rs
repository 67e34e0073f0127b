//! Syncs the state to disk in the background. Changes that have not been synced yet can be replayed
//! from the Raft log after a power loss.
//!
//! The catalog is written after all databases have been synced, so the database files may be newer
//! than the catalog, but never older.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use littleraft::raw::{LibraryState, LogId};
use parking_lot::{Condvar, Mutex};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::files::databases::Databases;
use crate::files::directory::{CATALOG, write_atomically};
use crate::files::pages::PagesError;
use crate::files::platform::sync_databases;
use crate::state::catalog::Catalog;
use crate::state::staged::Progress;

/// The backoff between attempts to write the catalog to a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The first bytes of the catalog file, which identify its format.
const FORMAT: &[u8] = b"catalog-2";

/// The contents of the catalog file: the log position at which a restart resumes, and the state at
/// that position.
#[derive(Default, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The index of the last applied entry.
    pub index: u64,
    /// The term of the last applied entry.
    pub term: u64,
    /// The library's own state.
    pub library: Vec<u8>,
    /// The databases.
    pub catalog: Catalog,
    /// The staged pages.
    pub staged: Progress,
}

impl Checkpoint {
    /// Reads the catalog file, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// Returns an error if the file is corrupt, or an I/O operation fails.
    pub fn read(directory: &Path) -> Result<Option<Self>, PagesError> {
        let bytes = match fs::read(directory.join(CATALOG)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let is_intact = |(rest, sum): &(&[u8], &[u8; 8])| xxh3_64(rest).to_le_bytes() == **sum;
        let intact = bytes.split_last_chunk().filter(is_intact);
        let (rest, _) =
            intact.ok_or_else(|| PagesError::corrupt("the file `catalog` is corrupt"))?;
        let other_version = "the file `catalog` was written by another version; run that version";
        let rest = rest
            .strip_prefix(FORMAT)
            .ok_or(io::Error::other(other_version))?;
        Ok(Some(postcard::from_bytes(rest).map_err(io::Error::other)?))
    }

    /// Writes the catalog file durably.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let mut bytes = postcard::to_extend(self, FORMAT.to_vec()).map_err(io::Error::other)?;
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        write_atomically(directory, CATALOG, &bytes)
    }

    fn last_persisted(&self) -> (LogId, LibraryState) {
        let library = LibraryState(self.library.clone().into());
        (LogId::new(self.index, self.term), library)
    }
}

/// A state to sync, and the files that become obsolete once that state is durable.
type Job = (Checkpoint, Vec<PathBuf>);

/// A handle to the sync thread. Dropping it waits for pending work.
pub struct Flusher {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    next: Option<Job>,
    is_closed: bool,
    durable: (LogId, LibraryState),
    /// The error of a failed sync. Such a sync is never retried, because the OS may have dropped
    /// the dirty pages.
    failure: Option<String>,
}

impl Flusher {
    /// Starts the thread. `flushed` must already be durable.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be opened, or the thread cannot be started.
    pub fn start(databases: Arc<Databases>, flushed: &Checkpoint) -> io::Result<Self> {
        let state = State {
            next: None,
            is_closed: false,
            durable: flushed.last_persisted(),
            failure: None,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            changed: Condvar::new(),
        });
        let dir = File::open(databases.directory())?;
        let thread_shared = Arc::clone(&shared);
        let thread = thread::Builder::new().name("sql-flush".into());
        let thread = Some(thread.spawn(move || run(&thread_shared, &dir, &databases))?);
        Ok(Self { shared, thread })
    }

    /// Schedules a sync of `state`, replacing any scheduled sync that has not started yet.
    pub fn flush(&self, state: Checkpoint, obsolete: Vec<PathBuf>) {
        self.shared.state.lock().next = Some((state, obsolete));
        self.shared.changed.notify_all();
    }

    /// Checks that no sync has failed.
    ///
    /// # Errors
    /// Returns the error of the failed sync.
    pub fn check(&self) -> io::Result<()> {
        match &self.shared.state.lock().failure {
            Some(failure) => Err(io::Error::other(failure.clone())),
            None => Ok(()),
        }
    }

    /// Returns the position at which a restart would resume.
    pub fn last_persisted(&self) -> (LogId, LibraryState) {
        self.shared.state.lock().durable.clone()
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.shared.state.lock().is_closed = true;
        self.shared.changed.notify_all();
        // The panic hook has already reported any panic.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn run(shared: &Shared, dir: &File, databases: &Databases) {
    while shared.state.lock().failure.is_none() {
        let mut state = shared.state.lock();
        shared
            .changed
            .wait_while(&mut state, |state| state.next.is_none() && !state.is_closed);
        let Some(job) = state.next.take() else {
            return;
        };
        drop(state);
        match flush(&job, dir, databases) {
            Ok(true) => shared.state.lock().durable = job.0.last_persisted(),
            Ok(false) => {
                let mut state = shared.state.lock();
                shared
                    .changed
                    .wait_while_for(&mut state, |state| !state.is_closed, RETRY_INTERVAL);
                if !state.is_closed {
                    state.next.get_or_insert(job);
                }
            }
            Err(error) => shared.state.lock().failure = Some(format!("sync failed: {error}")),
        }
    }
}

/// Syncs the databases and writes the catalog. Returns `false` if there is no disk space for the
/// catalog. Retrying is safe in that case, because each attempt writes a new file, and the log
/// retains the entries in the meantime.
fn flush((state, obsolete): &Job, dir: &File, databases: &Databases) -> io::Result<bool> {
    use ErrorKind::{QuotaExceeded, StorageFull};
    sync_databases(databases, dir)?;
    match state.write(databases.directory()) {
        Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => return Ok(false),
        written => written?,
    }
    // Now that the catalog is durable, the files of deleted databases are no longer needed after a
    // restart. Databases with higher IDs were created by later entries, so they are kept.
    let live_ids: HashSet<u64> = state
        .catalog
        .databases
        .values()
        .map(|record| record.id)
        .collect();
    databases.remove(|id| id <= state.index && !live_ids.contains(&id));
    for path in obsolete {
        match fs::remove_file(path) {
            // The previous sync may already have removed the file.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    Ok(true)
}
