//! One database on this replica. The Raft log determines the expected state of the database. An
//! intact database file contains either that state or a later state.
//!
//! Corruption affects only the database whose file is corrupt. Changes to that database are skipped
//! until the file is replaced with a copy from another replica.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::files::copy::RunningCopy;
use crate::files::gate::Gate;
use crate::files::new_file::NewFile;
use crate::files::open::{OpenFile, open_main_file};
use crate::files::pages::{Page, PagesError, Stamp};
use crate::files::stored::{FileName, StoredFile};
use crate::files::view::View;
use crate::files::wal;
use crate::statements::queues::ClientQueues;

/// The maximum number of pages (256 MB) that may change during a repair. If more pages change, the
/// repair restarts.
const MISSED_MAX: usize = 1 << 16;

/// The latest content of each page that has changed since a repair began.
type Missed = BTreeMap<u32, Page>;

/// The view that was opened on behalf of a snapshot when the database was forked, if any.
type PinnedView = Mutex<Option<Result<View, PagesError>>>;

/// A database that is part of a snapshot in progress, but has not been read for that snapshot yet.
///
/// A snapshot may contain a newer state of the database than the snapshot's catalog records.
/// However, if the database is forked in the meantime, the snapshot must not contain changes made
/// after the fork, because replaying the fork entry requires the source database as it was at that
/// entry.
pub struct Reservation {
    database: Arc<Database>,
    pinned: Arc<PinnedView>,
}

impl Reservation {
    /// Returns a view of the database as of its first fork since this reservation was made, or a
    /// view of the current state if it has not been forked.
    ///
    /// # Errors
    /// Returns an error if the database is corrupt or cannot be read.
    pub fn into_view(self) -> Result<View, PagesError> {
        // The lock keeps a concurrent fork from completing until the view is open.
        let mut pinned = self.pinned.lock();
        pinned.take().unwrap_or_else(|| self.database.view())
    }
}

/// A database. Its locks must be acquired in the order in which the fields are declared. The lock
/// on `missed` must be acquired before any lock on the database's files.
pub struct Database {
    /// The index of the entry that created the database.
    pub id: u64,
    /// The name.
    pub name: String,
    /// The queues and statistics of its clients.
    pub queues: ClientQueues,
    /// Held during a fork on the leader, so that only one fork of this database runs at a time.
    forking: Mutex<()>,
    /// The pages that changed during the current repair, or `None` if no repair is running. This
    /// lock is held while the file is changed or replaced.
    missed: Mutex<Option<Missed>>,
    open: Mutex<Option<Arc<OpenFile>>>,
    stored: Mutex<Arc<StoredFile>>,
    /// The last change according to the log.
    expected: Mutex<Stamp>,
    copy: Mutex<Option<RunningCopy>>,
    reservations: Mutex<Vec<Weak<PinnedView>>>,
    was_used: AtomicBool,
    env: Arc<Env>,
}

impl Database {
    /// Creates the handle without accessing any file.
    pub fn new(name: FileName, env: Arc<Env>) -> Self {
        Self {
            id: name.id,
            name: name.database.clone(),
            queues: ClientQueues::default(),
            forking: Mutex::default(),
            missed: Mutex::default(),
            open: Mutex::default(),
            stored: Mutex::new(env.stored_file(name)),
            expected: Mutex::new(Stamp::of_empty_database()),
            copy: Mutex::default(),
            reservations: Mutex::default(),
            was_used: AtomicBool::default(),
            env,
        }
    }

    /// Returns the current file.
    pub fn stored(&self) -> Arc<StoredFile> {
        Arc::clone(&self.stored.lock())
    }

    /// Returns the stamp of the last change according to the log.
    pub fn expected(&self) -> Stamp {
        *self.expected.lock()
    }

    /// Returns the log index up to which the file is known to contain all changes, or `None` if the
    /// file is corrupt.
    pub fn index(&self) -> Option<u64> {
        let stored = self.stored();
        let index = stored.index.load(Ordering::SeqCst);
        stored.corruption().is_none().then_some(index)
    }

    /// Sets the expected state without changing the file. This method is called at startup, after a
    /// snapshot is restored, and for a fork.
    pub fn set_expected(&self, stamp: Stamp) {
        let mut missed = self.missed.lock();
        *missed = None;
        *self.expected.lock() = stamp;
    }

    /// Opens the database for clients. The first use after startup verifies all pages, so that
    /// clients never read data that was corrupted at rest.
    ///
    /// # Errors
    /// Returns an error if the database is corrupt, or an I/O operation fails.
    pub fn open_verified(self: &Arc<Self>) -> Result<Arc<OpenFile>, PagesError> {
        self.was_used.store(true, Ordering::Relaxed);
        let file = self.open()?;
        let mut verified_at = file.stored.verified_at.lock();
        if verified_at.is_none() {
            *verified_at = Some(file.verify()?);
        }
        drop(verified_at);
        Ok(file)
    }

    /// Opens the database, unless it is already open.
    ///
    /// # Errors
    /// Returns an error if the database is corrupt, or an I/O operation fails.
    pub fn open(self: &Arc<Self>) -> Result<Arc<OpenFile>, PagesError> {
        let _permit = self.env.gate.enter()?;
        let mut open = self.open.lock();
        let stored = self.stored();
        let expected = self.expected();
        if let Some(corruption) = stored.corruption() {
            return Err(PagesError::corrupt(corruption));
        }
        let is_up_to_date = stored.index.load(Ordering::SeqCst) >= expected.index;
        if let Some(file) = open.as_ref() {
            return if is_up_to_date {
                Ok(Arc::clone(file))
            } else {
                stored.detect_corruption(Err(missing_changes_error()))
            };
        }
        let file = Arc::new(stored.detect_corruption(self.open_file(&stored, expected))?);
        *open = Some(Arc::clone(&file));
        drop(open);
        self.env.register_open(self);
        Ok(file)
    }

    /// Opens the database for the state machine, and counts it in [`Env::activations`].
    ///
    /// # Errors
    /// Returns an error if the database is corrupt, or an I/O operation fails.
    pub fn open_to_apply(self: &Arc<Self>) -> Result<Arc<OpenFile>, PagesError> {
        self.was_used.store(true, Ordering::Relaxed);
        let file = self.open()?;
        if !file.is_activated.swap(true, Ordering::Relaxed) {
            self.env.activations.fetch_add(1, Ordering::Relaxed);
        }
        Ok(file)
    }

    fn open_file(&self, stored: &Arc<StoredFile>, expected: Stamp) -> Result<OpenFile, PagesError> {
        // The file is created on first use. It needs no sync, because if a power loss destroys it
        // before the catalog records a change, it is created again here and the log is replayed.
        if expected.index == 0
            && open_main_file(&stored.path).is_err_and(|error| error.is_corruption())
        {
            stored.remove();
            NewFile::create(&self.env.directory)?.finish_unsynced(&stored.path)?;
        }
        let file = OpenFile::open(Arc::clone(stored))?;
        let found = file.stamp();
        if found == expected || found.index > expected.index {
            Ok(file)
        } else {
            Err(missing_changes_error())
        }
    }

    /// Closes the database, unless it is in use or has been used since the previous call to this
    /// method. Returns whether the database is closed.
    pub fn close_if_idle(&self) -> bool {
        if self.was_used.swap(false, Ordering::Relaxed) {
            return false;
        }
        // Close the file while holding the lock, because SQLite rejects new connections while the
        // last connection is being closed.
        let mut open = self.open.lock();
        open.take_if(|file| Arc::strong_count(file) == 1);
        open.is_none()
    }

    /// Calls `action` with the main database file, if it exists. If the database is open, its
    /// descriptor is reused, because closing another one would release SQLite's POSIX locks.
    ///
    /// # Errors
    /// Returns an error if the file cannot be opened, or `action` fails.
    #[cfg(any(test, not(target_os = "linux")))]
    pub fn with_main_file(
        &self,
        action: impl FnOnce(&std::fs::File) -> std::io::Result<()>,
    ) -> std::io::Result<()> {
        let open = self.open.lock();
        if let Some(file) = open.clone() {
            drop(open);
            return action(&file.main_file.lock());
        }
        match std::fs::File::open(&self.stored().path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            file => action(&file?),
        }
    }

    /// Checks that the state machine that owns this database still exists.
    ///
    /// # Errors
    /// Returns an error if the state machine was dropped.
    pub fn check_current(&self) -> Result<(), PagesError> {
        self.env.gate.check()
    }

    /// Aborts all readers, and closes the file once its last user has released it.
    pub fn close(&self) {
        let file = self.open.lock().take();
        if let Some(file) = file {
            file.pool.abort_readers(Duration::ZERO);
        }
    }

    /// Releases unused WAL space if the database is open.
    pub fn shrink_wal(&self) {
        let file = self.open.lock().clone();
        if let Some(file) = file.filter(|file| wal::can_shrink(&file.stored.path)) {
            file.pool.if_no_snapshots(|| wal::shrink(&file.stored.path));
        }
    }

    /// Replaces pages. `pages` is called more than once and must return the same pages each time.
    /// If corruption is detected, the file is marked as corrupt and no error is returned.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails. The call can then be retried.
    pub fn change<I>(
        self: &Arc<Self>,
        pages: impl Fn() -> I,
        stamp: Stamp,
    ) -> Result<(), PagesError>
    where
        I: Iterator<Item = Result<Page, PagesError>>,
    {
        let mut missed = self.missed.lock();
        let opened = self.open_to_apply();
        match opened.and_then(|file| file.stored.detect_corruption(file.change(&pages, stamp))) {
            Err(PagesError::Corrupt(_)) => record_missed(&mut missed, pages())?,
            changed => changed?,
        }
        *self.expected.lock() = stamp;
        Ok(())
    }

    /// Starts buffering the changes that cannot be applied to the corrupt file. Returns the minimum
    /// log index that a replacement file must have reached.
    pub fn begin_repair(&self) -> u64 {
        // The lock keeps changes from running between these two steps.
        let mut missed = self.missed.lock();
        *missed = Some(Missed::new());
        self.expected().index
    }

    /// Discards the changes that were buffered for a repair.
    pub fn end_repair(&self) {
        *self.missed.lock() = None;
    }

    /// Replaces a corrupt or outdated file with `new`, and applies the changes that were buffered
    /// for a repair.
    ///
    /// # Errors
    /// Returns an error if the result is not the expected state, or an I/O operation fails. The old
    /// file is then kept.
    pub fn install(&self, new: NewFile) -> Result<(), PagesError> {
        let _permit = self.env.gate.enter()?;
        let mut missed = self.missed.lock();
        if self.index().is_some_and(|index| index >= new.stamp.index) {
            return Ok(());
        }
        let mut name = self.stored().name.clone();
        name.generation += 1;
        let stored = self.env.stored_file(name);
        let filled = self.fill(&stored, new, missed.take());
        filled.inspect_err(|_| stored.mark_obsolete())?;
        let mut open = self.open.lock();
        *open = None;
        std::mem::replace(&mut *self.stored.lock(), stored).mark_obsolete();
        Ok(())
    }

    fn fill(
        &self,
        stored: &Arc<StoredFile>,
        new: NewFile,
        missed: Option<Missed>,
    ) -> Result<(), PagesError> {
        let index = new.stamp.index;
        let expected = self.expected();
        stored.remove();
        new.finish(&stored.path)?;
        stored.index.store(index, Ordering::SeqCst);
        if index >= expected.index {
            return Ok(());
        }
        let missed = missed.ok_or_else(missing_changes_error)?;
        OpenFile::open(Arc::clone(stored))?.change(|| missed.values().cloned().map(Ok), expected)
    }

    /// Prepares a nearly complete copy of the database, and keeps the copy available while `fork`
    /// runs.
    ///
    /// # Errors
    /// Returns an error if the database is corrupt, or an I/O operation fails.
    pub fn with_copy<T>(self: &Arc<Self>, fork: impl FnOnce() -> T) -> Result<T, PagesError> {
        let _forking = self.forking.lock();
        let copy = RunningCopy::new(self.open_verified()?, &self.env.directory)?;
        *self.copy.lock() = Some(copy);
        let forked = fork();
        *self.copy.lock() = None;
        Ok(forked)
    }

    /// Reserves the database for a snapshot, without opening it.
    pub fn reserve(self: Arc<Self>) -> Reservation {
        let pinned = Arc::default();
        let mut reservations = self.reservations.lock();
        reservations.retain(|reservation| reservation.strong_count() > 0);
        reservations.push(Arc::downgrade(&pinned));
        drop(reservations);
        Reservation {
            database: self,
            pinned,
        }
    }

    fn pin_reservations(self: &Arc<Self>) {
        let reservations = std::mem::take(&mut *self.reservations.lock());
        for pinned in reservations.iter().filter_map(Weak::upgrade) {
            *pinned.lock() = Some(self.view());
        }
    }

    fn view(self: &Arc<Self>) -> Result<View, PagesError> {
        self.open().and_then(View::open)
    }

    /// Copies this database's expected state to `target`. If the source file is corrupt or ahead of
    /// the log, `target` is marked as corrupt, so that the target database is fetched from another
    /// replica.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails. The call must then be retried before this
    /// database changes.
    pub fn fork(self: &Arc<Self>, target: &Arc<Self>) -> Result<(), PagesError> {
        let stamp = self.expected();
        if stamp.index > 0 {
            self.pin_reservations();
        }
        // The target file already exists if the fork entry is being replayed after a restart,
        // because the copy is made durable before the source file changes again.
        if stamp.index > 0 && !target.stored().path.exists() {
            let copied = self.copy_at(stamp).and_then(|new| target.install(new));
            if let Err(error) = copied {
                if !error.is_corruption() && !matches!(error, PagesError::Outdated) {
                    return Err(error);
                }
                let reason = format!("the fork could not be copied locally: {error}");
                target.stored().mark_corrupt(&reason);
            }
        }
        target.set_expected(stamp);
        Ok(())
    }

    fn copy_at(self: &Arc<Self>, stamp: Stamp) -> Result<NewFile, PagesError> {
        let file = self.open()?;
        let prepared = self.copy.lock().take();
        let copy = prepared.map_or_else(|| RunningCopy::new(file, &self.env.directory), Ok);
        let new = copy?.finish()?;
        if new.stamp == stamp {
            Ok(new)
        } else {
            Err(PagesError::Outdated)
        }
    }
}

fn missing_changes_error() -> PagesError {
    PagesError::corrupt("the file is missing committed changes")
}

fn record_missed(
    missed: &mut Option<Missed>,
    pages: impl Iterator<Item = Result<Page, PagesError>>,
) -> Result<(), PagesError> {
    let Some(mut buffered) = missed.take() else {
        return Ok(());
    };
    for page in pages {
        let page = page?;
        buffered.insert(page.number, page);
        if buffered.len() > MISSED_MAX {
            return Ok(());
        }
    }
    if let Some(count) = buffered.get(&1).and_then(Page::count) {
        buffered.split_off(&count.saturating_add(1));
    }
    *missed = Some(buffered);
    Ok(())
}

/// The state that all databases of a replica share.
pub struct Env {
    /// The replica's directory.
    pub directory: PathBuf,
    /// Guards access to the files.
    pub gate: Arc<Gate>,
    /// The number of times that the state machine has started to use a newly opened file.
    pub activations: AtomicU64,
    pub(super) on_corruption: Arc<Notify>,
    pub(super) open: Mutex<VecDeque<Weak<Database>>>,
    pub(super) open_max: usize,
}

impl Env {
    /// Creates the handle for a database file.
    pub fn stored_file(&self, name: FileName) -> Arc<StoredFile> {
        let gate = Arc::clone(&self.gate);
        let on_corruption = Arc::clone(&self.on_corruption);
        Arc::new(StoredFile::new(&self.directory, name, gate, on_corruption))
    }

    /// Registers an open database. Excess databases are normally closed by the background thread,
    /// because closing requires fsyncs. This method closes them only if that thread cannot keep up.
    pub fn register_open(&self, database: &Arc<Database>) {
        self.open.lock().push_back(Arc::downgrade(database));
        self.close_excess(self.open_max + self.open_max / 4);
    }

    /// Closes databases until at most `count` are open, using the second-chance algorithm.
    pub(super) fn close_excess(&self, count: usize) {
        let attempts = 2 * self.open.lock().len();
        for _ in 0..attempts {
            let mut open = self.open.lock();
            if open.len() <= count {
                return;
            }
            let oldest = open.pop_front().expect("queue should not be empty");
            drop(open);
            if oldest
                .upgrade()
                .is_some_and(|database| !database.close_if_idle())
            {
                self.open.lock().push_back(oldest);
            }
        }
    }
}
