//! Makes the state durable, beside the state machine. Until then, the log has what a power cut would take.
//!
//! One flush of the file system covers all databases. They may be ahead of the catalog that is written after it, but never behind.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use little_raft::raw::{LibraryState, Position};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::files::databases::Databases;
use crate::files::directory::{CATALOG, flush_file_system, write_whole};
use crate::files::pages::PagesError;
use crate::files::turns::lock;
use crate::state::catalog::Catalog;
use crate::state::staged::Progress;

/// The time between two attempts to write the catalog to a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The content of the catalog's file: the place in the log where a restart begins, and the state there.
#[derive(Default, Serialize, Deserialize)]
pub struct Flushed {
    /// The index and the term.
    pub position: (u64, u64),
    /// The library's own state.
    pub library: Vec<u8>,
    /// The databases.
    pub catalog: Catalog,
    /// The staged pages.
    pub staged: Progress,
}

impl Flushed {
    /// Reads the file. Returns `None` if there is none.
    ///
    /// # Errors
    /// If it is damaged, and those of the disk.
    pub fn read(directory: &Path) -> Result<Option<Self>, PagesError> {
        let bytes = match fs::read(directory.join(CATALOG)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let is_whole = |(rest, sum): &(&[u8], &[u8; 8])| xxh3_64(rest).to_le_bytes() == **sum;
        let whole = bytes.split_last_chunk().filter(is_whole);
        let (rest, _) =
            whole.ok_or_else(|| PagesError::damaged("the file `catalog` is damaged"))?;
        Ok(Some(postcard::from_bytes(rest).map_err(io::Error::other)?))
    }

    /// Writes the file durably.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let mut bytes = postcard::to_stdvec(self).map_err(io::Error::other)?;
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        write_whole(directory, CATALOG, &bytes)
    }

    fn durable(&self) -> (Position, LibraryState) {
        let (index, term) = self.position;
        let library = LibraryState(self.library.clone().into());
        (Position::new(index, term), library)
    }
}

/// A state to flush, and the files that nobody needs after that.
type Job = (Flushed, Vec<PathBuf>);

/// The thread that flushes. It finishes its work when this is dropped.
pub struct Flusher {
    shared: Arc<(Mutex<Shared>, Condvar)>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    next: Option<Job>,
    is_closed: bool,
    durable: (Position, LibraryState),
    /// A failed flush is never repeated: the system may have dropped the data.
    failure: Option<String>,
}

impl Flusher {
    /// Starts the thread. `flushed` is durable already.
    ///
    /// # Errors
    /// If the directory can't be opened, or the thread can't be started.
    pub fn start(databases: Arc<Databases>, flushed: &Flushed) -> io::Result<Self> {
        let shared = Shared {
            next: None,
            is_closed: false,
            durable: flushed.durable(),
            failure: None,
        };
        let shared = Arc::new((Mutex::new(shared), Condvar::new()));
        let (folder, own) = (File::open(databases.directory())?, Arc::clone(&shared));
        let thread = thread::Builder::new().name("sql-flush".into());
        let thread = Some(thread.spawn(move || run(&own, &folder, &databases))?);
        Ok(Self { shared, thread })
    }

    /// Lets this state be flushed, in the place of an earlier one that still waits.
    pub fn flush(&self, state: Flushed, obsolete: Vec<PathBuf>) {
        lock(&self.shared.0).next = Some((state, obsolete));
        self.shared.1.notify_all();
    }

    /// Checks that no flush has failed.
    ///
    /// # Errors
    /// That of the flush.
    pub fn check(&self) -> io::Result<()> {
        let failure = lock(&self.shared.0).failure.clone();
        failure.map(io::Error::other).map_or(Ok(()), Err)
    }

    /// Returns where a restart would begin.
    pub fn durable(&self) -> (Position, LibraryState) {
        lock(&self.shared.0).durable.clone()
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        lock(&self.shared.0).is_closed = true;
        self.shared.1.notify_all();
        // A panic has been printed.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn run((shared, changed): &(Mutex<Shared>, Condvar), folder: &File, databases: &Databases) {
    while lock(shared).failure.is_none() {
        let waited = changed.wait_while(lock(shared), |state| state.next.is_none() && !state.is_closed);
        let Some(job) = waited.unwrap_or_else(PoisonError::into_inner).next.take() else {
            return;
        };
        match flush(&job, folder, databases) {
            Ok(true) => lock(shared).durable = job.0.durable(),
            Ok(false) => {
                let is_open = |state: &mut Shared| !state.is_closed;
                let waited = changed.wait_timeout_while(lock(shared), RETRY_INTERVAL, is_open);
                let (mut shared, _) = waited.unwrap_or_else(PoisonError::into_inner);
                if !shared.is_closed {
                    shared.next.get_or_insert(job);
                }
            }
            Err(error) => lock(shared).failure = Some(format!("a flush has failed: {error}")),
        }
    }
}

/// Returns `false` if there is no space for the catalog. That is safe to retry, because each attempt
/// writes a new file, and the log keeps the entries in the meantime.
fn flush((state, obsolete): &Job, folder: &File, databases: &Databases) -> io::Result<bool> {
    use ErrorKind::{QuotaExceeded, StorageFull};
    flush_file_system(folder)?;
    match state.write(databases.directory()) {
        Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => return Ok(false),
        written => written?,
    }
    // Only now no restart can need a deleted database. One with a later id comes with a later entry.
    let kept: HashSet<u64> = state.catalog.databases.values().map(|record| record.id).collect();
    databases.remove(|id| id <= state.position.0 && !kept.contains(&id));
    for path in obsolete {
        match fs::remove_file(path) {
            // The flush before may have had it, too.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    Ok(true)
}
