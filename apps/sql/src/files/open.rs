//! An open database and the only connection that commits to it.
//!
//! To keep corruption from spreading, a replica holds each page's hash in memory and never proposes
//! a change to a page that does not match its hash. Committed changes are therefore always intact.
//! If applying a change produces the wrong checksum, the local file must be corrupt.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rusqlite::Connection;

use crate::files::frames::Frames;
use crate::files::gate::Permit;
use crate::files::header::{self, HEADER_BYTES};
use crate::files::pages::{self, Page, PagesError, Stamp, checksum_with, count, numbers, write};
use crate::files::preimages::Preimages;
use crate::files::stored::StoredFile;
use crate::files::wal;
use crate::files::write_queue::WriteQueue;
use crate::statements::client::Client;
use crate::statements::pool::{Pool, Role};

/// The numbers of the pages that have changed since the set was last drained.
pub type ChangedPages = Mutex<BTreeSet<u32>>;

/// The pages that a transaction has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The log index of the change that this change is based on. If another change to the database
    /// commits first, this change is outdated.
    pub base: u64,
    /// The database checksum after the change.
    pub checksum: u64,
    /// The new pages.
    pub pages: Vec<Page>,
}

/// An open database. The fields must be dropped in this order, because closing the `main_file` file
/// descriptor releases SQLite's POSIX locks on the database file.
pub struct OpenFile {
    /// The idle client connections.
    pub pool: Pool,
    /// The queue of writers.
    pub write_queue: Arc<WriteQueue>,
    state: Mutex<LockedState>,
    /// The open views. The state machine acquires this lock before it saves the original pages for
    /// these views, and holds the lock until the change has been committed to the file.
    pub(super) views: Mutex<Vec<Weak<Mutex<Preimages>>>>,
    /// The WAL index, which lists the pages that a transaction has written.
    pub frames: Frames,
    /// The main database file, without its WAL.
    pub main_file: Mutex<File>,
    schema_version: AtomicU64,
    /// Whether the state machine has used the file since it was opened.
    pub(super) is_activated: AtomicBool,
    /// The file's path, page hashes and corruption status, which are kept after the file is closed.
    pub stored: Arc<StoredFile>,
    _permit: Permit,
}

/// The state that is locked during each change.
struct LockedState {
    connection: Connection,
    stamp: Stamp,
    watchers: Vec<Weak<ChangedPages>>,
}

impl OpenFile {
    /// Returns a client connection with the latest schema.
    ///
    /// # Errors
    /// Returns an error if a SQLite operation fails.
    pub fn connect(&self, role: Role) -> rusqlite::Result<Client> {
        self.pool
            .take(&self.stored.path, self.schema_version(), role)
    }

    /// Opens the file, reading only its first page.
    ///
    /// # Errors
    /// Returns an error if the file is missing, cannot be read, or has a corrupt header.
    pub fn open(stored: Arc<StoredFile>) -> Result<Self, PagesError> {
        let permit = stored.gate.enter()?;
        let main_file = open_main_file(&stored.path)?;
        let connection = connect(&stored.path)?;
        let stamp = Stamp::read(&connection)?;
        stored.index.store(stamp.index, Ordering::SeqCst);
        Ok(Self {
            pool: Pool::default(),
            write_queue: Arc::default(),
            frames: Frames::open(&stored.path)?,
            state: Mutex::new(LockedState {
                connection,
                stamp,
                watchers: Vec::new(),
            }),
            views: Mutex::default(),
            main_file: Mutex::new(main_file),
            schema_version: AtomicU64::default(),
            is_activated: AtomicBool::default(),
            stored,
            _permit: permit,
        })
    }

    /// Returns the stamp in the file.
    pub fn stamp(&self) -> Stamp {
        self.state.lock().stamp
    }

    /// Returns a counter that changes whenever the schema does.
    pub fn schema_version(&self) -> u64 {
        self.schema_version.load(Ordering::SeqCst)
    }

    /// Checkpoints the WAL if that is due, and returns whether it has room for another write. If
    /// the WAL is full, this method first tries to truncate it. Without this attempt, a failed
    /// truncation would be retried only after the next change, which the full WAL prevents.
    ///
    /// # Errors
    /// Returns an error if the size of the WAL cannot be read.
    pub fn make_room_in_wal(&self) -> io::Result<bool> {
        if self.frames.committed()? >= wal::WRITER_CHECKPOINT_FRAMES {
            wal::checkpoint(&self.state.lock().connection);
        }
        let path = &self.stored.path;
        let count = self.stored.hashes.lock().len() as u32;
        if !wal::is_overfull(path, count)? {
            return Ok(true);
        }
        wal::enforce_limit(path, count, |age| self.pool.abort_readers(age));
        Ok(!wal::is_overfull(path, count)?)
    }

    /// Returns the change that `written` makes to the state at `base`, or `None` if no page
    /// differs. The file must have been verified.
    ///
    /// # Errors
    /// Returns an error if the database has changed since `base`, an old page is corrupt, or a
    /// SQLite operation fails.
    pub fn compare(&self, base: u64, written: Vec<Page>) -> Result<Option<Change>, PagesError> {
        let state = self.state.lock();
        if state.stamp.index != base {
            return Err(PagesError::Outdated);
        }
        self.stored
            .detect_corruption(self.compare_locked(&state, written))
    }

    fn compare_locked(
        &self,
        state: &LockedState,
        written: Vec<Page>,
    ) -> Result<Option<Change>, PagesError> {
        let transaction = state.connection.unchecked_transaction()?;
        let hashes = self.stored.hashes.lock();
        let mut pages = Vec::new();
        for page in written {
            let old = Page::read(&transaction, page.number)?;
            if old.as_ref().map(Page::hash) != hashes.get(page.number as usize - 1).copied() {
                return Err(PagesError::corrupt("a page does not match its hash"));
            }
            if old.as_ref() != Some(&page) {
                pages.push(page);
            }
        }
        let checksum = checksum_with(&transaction, pages.iter().cloned().map(Ok))?;
        Ok((!pages.is_empty()).then_some(Change {
            base: state.stamp.index,
            checksum,
            pages,
        }))
    }

    /// Replaces pages, unless the file already has this change. `pages` is called twice and must
    /// return the same pages each time.
    ///
    /// # Errors
    /// Reports corruption if the result does not match the stamp's checksum. After any other error,
    /// the call can be retried.
    pub fn change<I>(&self, pages: impl Fn() -> I, stamp: Stamp) -> Result<(), PagesError>
    where
        I: Iterator<Item = Result<Page, PagesError>>,
    {
        let mut state = self.state.lock();
        // A file may be ahead of the log after a restart, or if the file was fetched from another
        // replica.
        if stamp.index < state.stamp.index || stamp == state.stamp {
            return Ok(());
        }
        self.write_queue.begin_preempting(&state.connection)?;
        let changed = self.change_locked(&mut state, pages, stamp);
        // After some errors, SQLite has already rolled back.
        if !state.connection.is_autocommit() {
            state.connection.execute_batch("ROLLBACK")?;
        }
        changed
    }

    fn change_locked<I>(
        &self,
        state: &mut LockedState,
        pages: impl Fn() -> I,
        stamp: Stamp,
    ) -> Result<(), PagesError>
    where
        I: Iterator<Item = Result<Page, PagesError>>,
    {
        let old_count = count(&state.connection)?;
        let mut count = old_count;
        let mut new = Vec::new();
        let inspected = pages().inspect(|page| {
            if let Ok(page) = page {
                count = page.count().unwrap_or(count);
                new.push((page.number, page.hash()));
            }
        });
        if checksum_with(&state.connection, inspected)? != stamp.checksum {
            return Err(PagesError::corrupt(
                "checksum mismatch when applying a change",
            ));
        }
        let views = self.views.lock();
        for view in views.iter().filter_map(Weak::upgrade) {
            let removed = numbers(count.saturating_add(1)..=old_count);
            let overwritten = new.iter().map(|(number, _)| *number);
            view.lock()
                .save(&state.connection, overwritten.chain(removed));
        }
        let (before, after) = write(&state.connection, pages(), stamp)?;
        // Increment the schema version before and after the commit, so that both the next writer
        // and a reader that ran between the two increments see a new version.
        let step = u64::from(before != after);
        self.schema_version.fetch_add(step, Ordering::SeqCst);
        state.connection.execute_batch("COMMIT")?;
        self.schema_version.fetch_add(step, Ordering::SeqCst);
        drop(views);
        self.record_change(state, stamp, count, &new);
        wal::enforce_limit(&self.stored.path, count, |age| self.pool.abort_readers(age));
        if before.encoding != after.encoding {
            // The new connection performs a read before the old connection closes, so SQLite does
            // not delete the WAL.
            state.connection = connect(&self.stored.path)?;
        }
        if count < old_count {
            // The main file shrinks only at a checkpoint.
            wal::checkpoint(&state.connection);
        }
        // Drop the page cache, because SQLite does not detect that the cached pages are outdated.
        Ok(state.connection.release_memory()?)
    }

    fn record_change(&self, state: &mut LockedState, stamp: Stamp, count: u32, new: &[(u32, u64)]) {
        state.stamp = stamp;
        self.stored.index.store(stamp.index, Ordering::SeqCst);
        let mut hashes = self.stored.hashes.lock();
        hashes.resize(count as usize, 0);
        for &(number, hash) in new {
            hashes[number as usize - 1] = hash;
        }
        state.watchers.retain(|watcher| watcher.strong_count() > 0);
        for watcher in state.watchers.iter().filter_map(Weak::upgrade) {
            watcher.lock().extend(new.iter().map(|(number, _)| *number));
        }
    }

    /// Returns the set of pages in which [`main_file`](Self::main_file) may differ from the current
    /// state of the database. Later changes add their pages to this set.
    ///
    /// # Errors
    /// Returns an error if the WAL index cannot be read.
    pub fn watch_changes(&self) -> Result<Arc<ChangedPages>, PagesError> {
        let mut state = self.state.lock();
        let pages: BTreeSet<u32> = self.frames.all()?.into_iter().collect();
        let changed = Arc::new(Mutex::new(pages));
        state.watchers.push(Arc::downgrade(&changed));
        Ok(changed)
    }
}

/// Opens the main database file and checks its header. The check is needed because SQLite treats
/// files with certain invalid headers as read-only, which would look like a disk fault.
pub(super) fn open_main_file(path: &Path) -> Result<File, PagesError> {
    let mut first = [0; HEADER_BYTES];
    let opened = File::open(path).and_then(|mut file| file.read_exact(&mut first).map(|()| file));
    let file = opened.map_err(|error| match error.kind() {
        ErrorKind::NotFound => PagesError::corrupt("the file is missing"),
        ErrorKind::UnexpectedEof => PagesError::corrupt("the file is empty"),
        _ => error.into(),
    })?;
    header::check(&first).map_err(PagesError::corrupt)?;
    Ok(file)
}

fn connect(path: &Path) -> Result<Connection, PagesError> {
    let connection = pages::open(path)?;
    // A power loss may undo the last SQLite commits, but never only part of a commit. The lost
    // commits are replayed from the Raft log.
    connection.execute_batch("PRAGMA synchronous = NORMAL")?;
    connection.pragma_update(None, "wal_autocheckpoint", wal::AUTO_CHECKPOINT_FRAMES)?;
    Ok(connection)
}
