//! One database on this replica. The log says which state it must have. Its file has that state or a later one, or is damaged.
//!
//! A damaged database stops only itself. Its changes are left out until a file from another replica takes its place.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use crate::files::copy::RunningCopy;
use crate::files::databases::Common;
use crate::files::new_file::NewFile;
use crate::files::open::OpenFile;
use crate::files::pages::{Page, PagesError, Stamp};
use crate::files::stored::{FileName, StoredFile};
use crate::files::turns::lock;
use crate::files::view::View;
use crate::files::wal;
use crate::statements::Traffic;

/// A repair is given up if more pages change during it: 256 MB. It then begins again.
const MISSED_MAX: usize = 1 << 16;

/// The newest content of each page that has changed since a repair began.
type Missed = BTreeMap<u32, Page>;

/// The view that a fork has opened for a snapshot, if any.
type PinnedView = Mutex<Option<Result<View, PagesError>>>;

/// A database that a snapshot has yet to read.
///
/// The snapshot may contain a later state of the database than its catalog does, but not one after
/// a fork, because replaying the fork needs the source as it was at that entry.
pub struct Reservation {
    database: Arc<Database>,
    pinned: Arc<PinnedView>,
}

impl Reservation {
    /// Returns the state at the first fork since the reservation, or else the current state.
    ///
    /// # Errors
    /// If the database is corrupt or cannot be read.
    pub fn into_view(self) -> Result<View, PagesError> {
        // The lock keeps a concurrent fork from completing until the view is open.
        let mut pinned = lock(&self.pinned);
        pinned.take().unwrap_or_else(|| self.database.view())
    }
}

/// One database. Its locks are taken in the order of the fields, and those of its files after `missed`.
pub struct Database {
    /// The index of the entry that has created it.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The queues and statistics of its clients.
    pub traffic: Traffic,
    /// It is held during a fork on the leader, so there is one at a time.
    forking: Mutex<()>,
    /// `None` unless a repair runs. It is held while the file is changed or replaced.
    missed: Mutex<Option<Missed>>,
    open: Mutex<Option<Arc<OpenFile>>>,
    stored: Mutex<Arc<StoredFile>>,
    /// The last change that the log has had.
    expected: Mutex<Stamp>,
    copy: Mutex<Option<RunningCopy>>,
    reservations: Mutex<Vec<Weak<PinnedView>>>,
    was_used: AtomicBool,
    common: Arc<Common>,
}

impl Database {
    /// Touches no file.
    pub fn new(name: FileName, common: Arc<Common>) -> Self {
        Self {
            id: name.id,
            name: name.database.clone(),
            traffic: Traffic::default(),
            forking: Mutex::default(),
            missed: Mutex::default(),
            open: Mutex::default(),
            stored: Mutex::new(common.stored_file(name)),
            expected: Mutex::new(Stamp::of_empty_database()),
            copy: Mutex::default(),
            reservations: Mutex::default(),
            was_used: AtomicBool::default(),
            common,
        }
    }

    /// Returns its present file.
    pub fn stored(&self) -> Arc<StoredFile> {
        Arc::clone(&lock(&self.stored))
    }

    /// Returns the last change that the log has had.
    pub fn expected(&self) -> Stamp {
        *lock(&self.expected)
    }

    /// Returns the index up to which the file has all changes, as far as is known. `None` if it is damaged.
    pub fn index(&self) -> Option<u64> {
        let stored = self.stored();
        let index = stored.index.load(Ordering::SeqCst);
        stored.damage().is_none().then_some(index)
    }

    /// Notes a state that the log has reached without a change of this file: at a start, by a snapshot, or by a fork.
    pub fn expect(&self, stamp: Stamp) {
        let mut missed = lock(&self.missed);
        *missed = None;
        *lock(&self.expected) = stamp;
    }

    /// Opens it for clients. The first use after a start reads all pages, so that nobody gets data that has rotted meanwhile.
    ///
    /// # Errors
    /// If it is damaged, and those of the disk.
    pub fn open_verified(self: &Arc<Self>) -> Result<Arc<OpenFile>, PagesError> {
        self.was_used.store(true, Ordering::Relaxed);
        let file = self.open()?;
        let mut verified_at = lock(&file.stored.verified_at);
        if verified_at.is_none() {
            *verified_at = Some(file.verify()?);
        }
        drop(verified_at);
        Ok(file)
    }

    /// Opens it, if it is not open.
    ///
    /// # Errors
    /// If it is damaged, and those of the disk.
    pub fn open(self: &Arc<Self>) -> Result<Arc<OpenFile>, PagesError> {
        let _permit = self.common.gate.enter()?;
        let mut open = lock(&self.open);
        let (stored, expected) = (self.stored(), self.expected());
        if let Some(damage) = stored.damage() {
            return Err(PagesError::damaged(damage));
        }
        let is_reached = stored.index.load(Ordering::SeqCst) >= expected.index;
        if let Some(file) = open.as_ref() {
            return stored.watch(is_reached.then(|| Arc::clone(file)).ok_or_else(is_behind));
        }
        let file = Arc::new(stored.watch(self.open_anew(&stored, expected))?);
        *open = Some(Arc::clone(&file));
        drop(open);
        self.common.has_opened(self);
        Ok(file)
    }

    fn open_anew(&self, stored: &Arc<StoredFile>, expected: Stamp) -> Result<OpenFile, PagesError> {
        // A database gets its file when it is first used.
        if expected.index == 0 && !stored.path.try_exists()? {
            stored.remove();
            NewFile::create(&self.common.directory)?.finish(&stored.path)?;
        }
        let file = OpenFile::open(Arc::clone(stored))?;
        let found = file.stamp();
        match found == expected || found.index > expected.index {
            true => Ok(file),
            false => Err(is_behind()),
        }
    }

    /// Closes it, unless it is in use or was used since the last attempt. Returns whether it is closed.
    pub fn close_if_idle(&self) -> bool {
        if self.was_used.swap(false, Ordering::Relaxed) {
            return false;
        }
        // It closes under the lock. SQLite would refuse a new connection while the last one cleans up.
        let mut open = lock(&self.open);
        open.take_if(|file| Arc::strong_count(file) == 1);
        open.is_none()
    }

    /// Checks that the state machine that owns this database still exists.
    ///
    /// # Errors
    /// If it was dropped.
    pub fn check_current(&self) -> Result<(), PagesError> {
        self.common.gate.check()
    }

    /// Aborts all readers, and closes the file once its last user has released it.
    pub fn close(&self) {
        let file = lock(&self.open).take();
        if let Some(file) = file {
            file.pool.abort_readers(Duration::ZERO);
        }
    }

    /// Releases unused WAL space if the database is open.
    pub fn shrink_wal(&self) {
        let file = lock(&self.open).clone();
        if let Some(file) = file.filter(|file| wal::can_shrink(&file.stored.path)) {
            file.pool.if_no_snapshots(|| wal::shrink(&file.stored.path));
        }
    }

    /// Replaces some pages. `pages` is called more than once, and must give the same each time. Damage is no error here.
    ///
    /// # Errors
    /// Those of the disk. The call can then be repeated.
    pub fn change<I>(
        self: &Arc<Self>,
        pages: impl Fn() -> I,
        stamp: Stamp,
    ) -> Result<(), PagesError>
    where
        I: Iterator<Item = Result<Page, PagesError>>,
    {
        let mut missed = lock(&self.missed);
        self.was_used.store(true, Ordering::Relaxed);
        let opened = self.open();
        match opened.and_then(|file| file.stored.watch(file.change(&pages, stamp))) {
            Err(PagesError::Damaged(_)) => note_missed(&mut missed, pages())?,
            changed => changed?,
        }
        *lock(&self.expected) = stamp;
        Ok(())
    }

    /// Begins to keep the changes that a damaged file misses. Returns the least index of a file that can take its place.
    pub fn begin_repair(&self) -> u64 {
        // No change may come between these two steps.
        let mut missed = lock(&self.missed);
        *missed = Some(Missed::new());
        self.expected().index
    }

    /// Forgets the changes that were kept for a repair.
    pub fn end_repair(&self) {
        *lock(&self.missed) = None;
    }

    /// Lets a new file take the place of a damaged or an older one, and adds the changes that were kept for a repair.
    ///
    /// # Errors
    /// If these don't lead to the state of the log, and those of the disk. The old file stays then.
    pub fn install(&self, new: NewFile) -> Result<(), PagesError> {
        let _permit = self.common.gate.enter()?;
        let mut missed = lock(&self.missed);
        if self.index().is_some_and(|index| index >= new.stamp.index) {
            return Ok(());
        }
        let mut name = self.stored().name.clone();
        name.generation += 1;
        let stored = self.common.stored_file(name);
        let filled = self.fill(&stored, new, missed.take());
        filled.inspect_err(|_| stored.give_up())?;
        let mut open = lock(&self.open);
        *open = None;
        std::mem::replace(&mut *lock(&self.stored), stored).give_up();
        Ok(())
    }

    fn fill(
        &self,
        stored: &Arc<StoredFile>,
        new: NewFile,
        missed: Option<Missed>,
    ) -> Result<(), PagesError> {
        let (index, expected) = (new.stamp.index, self.expected());
        stored.remove();
        new.finish(&stored.path)?;
        stored.index.store(index, Ordering::SeqCst);
        if index >= expected.index {
            return Ok(());
        }
        let missed = missed.ok_or_else(is_behind)?;
        OpenFile::open(Arc::clone(stored))?.change(|| missed.values().cloned().map(Ok), expected)
    }

    /// Makes a copy that lacks only the newest changes, and keeps it while `fork` runs.
    ///
    /// # Errors
    /// If the database is damaged, and those of the disk.
    pub fn with_copy<T>(self: &Arc<Self>, fork: impl FnOnce() -> T) -> Result<T, PagesError> {
        let _forking = lock(&self.forking);
        let copy = RunningCopy::new(self.open_verified()?, &self.common.directory)?;
        *lock(&self.copy) = Some(copy);
        let forked = fork();
        *lock(&self.copy) = None;
        Ok(forked)
    }

    /// Reserves the database for a snapshot, without opening it.
    pub fn reserve(self: Arc<Self>) -> Reservation {
        let pinned = Arc::default();
        let mut reservations = lock(&self.reservations);
        reservations.retain(|reservation| reservation.strong_count() > 0);
        reservations.push(Arc::downgrade(&pinned));
        drop(reservations);
        Reservation {
            database: self,
            pinned,
        }
    }

    fn pin_reservations(self: &Arc<Self>) {
        let reservations = std::mem::take(&mut *lock(&self.reservations));
        for pinned in reservations.iter().filter_map(Weak::upgrade) {
            *lock(&pinned) = Some(self.view());
        }
    }

    fn view(self: &Arc<Self>) -> Result<View, PagesError> {
        self.open().and_then(View::open)
    }

    /// Gives `target` the state that the log has for this database. If this file is damaged or ahead of the log, the
    /// target is fetched from another replica like a damaged database.
    ///
    /// # Errors
    /// Those of the disk. The call must then be repeated before this database changes.
    pub fn fork(self: &Arc<Self>, target: &Arc<Self>) -> Result<(), PagesError> {
        let stamp = self.expected();
        if stamp.index > 0 {
            self.pin_reservations();
        }
        // The copy is durable before this file changes again. So it is there if the entry is applied again after a restart.
        if stamp.index > 0 && !target.stored().path.exists() {
            let copied = self.copy_at(stamp).and_then(|new| target.install(new));
            if let Err(error) = copied {
                if !error.is_damage() && !matches!(error, PagesError::Overtaken) {
                    return Err(error);
                }
                let text = format!("it could not be copied here: {error}");
                drop(target.stored().watch::<()>(Err(PagesError::Damaged(text))));
            }
        }
        target.expect(stamp);
        Ok(())
    }

    fn copy_at(self: &Arc<Self>, stamp: Stamp) -> Result<NewFile, PagesError> {
        let file = self.open()?;
        let prepared = lock(&self.copy).take();
        let copy = prepared.map_or_else(|| RunningCopy::new(file, &self.common.directory), Ok);
        let new = copy?.finish()?;
        (new.stamp == stamp)
            .then_some(new)
            .ok_or(PagesError::Overtaken)
    }
}

fn is_behind() -> PagesError {
    PagesError::damaged("the file lacks committed changes")
}

fn note_missed(
    missed: &mut Option<Missed>,
    pages: impl Iterator<Item = Result<Page, PagesError>>,
) -> Result<(), PagesError> {
    let Some(mut kept) = missed.take() else {
        return Ok(());
    };
    for page in pages {
        let page = page?;
        kept.insert(page.number, page);
        if kept.len() > MISSED_MAX {
            return Ok(());
        }
    }
    if let Some(count) = kept.get(&1).and_then(Page::count) {
        kept.split_off(&count.saturating_add(1));
    }
    *missed = Some(kept);
    Ok(())
}
