//! A database that is open, and the only connection that commits to it.
//!
//! Damage must not spread. So a replica keeps the hash of each page in memory, and proposes no change of a page that differs from its hash.
//! A change that doesn't fit a file then shows that this file is damaged.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

use rusqlite::Connection;

use crate::files::frames::Frames;
use crate::files::gate::Permit;
use crate::files::header::{self, HEADER_BYTES};
use crate::files::pages::{self, Page, PagesError, Stamp, checksum_with, count, numbers, write};
use crate::files::preimages::Preimages;
use crate::files::stored::StoredFile;
use crate::files::turns::{Turns, lock};
use crate::files::view::View;
use crate::files::wal;
use crate::statements::pool::Pool;

/// The numbers of the pages that have changed since somebody last looked.
pub type ChangedPages = Mutex<BTreeSet<u32>>;

/// The pages that a transaction has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The index of the change before. If another one came between, this one has seen an old state.
    pub base: u64,
    /// The checksum of all pages after it.
    pub checksum: u64,
    /// The new pages.
    pub pages: Vec<Page>,
}

/// A database that is open. The fields are closed in this order, because to close a plain file ends the locks that SQLite has on it.
pub struct OpenFile {
    /// The connections that wait for clients.
    pub pool: Pool,
    /// The clients that want to write.
    pub turns: Arc<Turns>,
    own: Mutex<Own>,
    /// The open views. A change holds this lock from saving their pages until it has committed.
    pub(super) views: Mutex<Vec<Weak<Mutex<Preimages>>>>,
    /// Shows the changes of a transaction.
    pub frames: Frames,
    /// The database's own file, without its write-ahead log.
    pub plain: Mutex<File>,
    schema_version: AtomicU64,
    /// The file's path, hashes and damage. They stay when this is closed.
    pub stored: Arc<StoredFile>,
    _permit: Permit,
}

/// Its lock is held during each change.
struct Own {
    connection: Connection,
    stamp: Stamp,
    watchers: Vec<Weak<ChangedPages>>,
}

impl OpenFile {
    /// Opens the file, and reads only its first page.
    ///
    /// # Errors
    /// If the file is missing, can't be read, or has a damaged header.
    pub fn open(stored: Arc<StoredFile>) -> Result<Self, PagesError> {
        let permit = stored.gate.enter()?;
        let plain = open_plain(&stored.path)?;
        let connection = connect(&stored.path)?;
        let stamp = Stamp::read(&connection)?;
        stored.index.store(stamp.index, Ordering::SeqCst);
        Ok(Self {
            pool: Pool::default(),
            turns: Arc::default(),
            frames: Frames::open(&stored.path)?,
            own: Mutex::new(Own {
                connection,
                stamp,
                watchers: Vec::new(),
            }),
            views: Mutex::default(),
            plain: Mutex::new(plain),
            schema_version: AtomicU64::default(),
            stored,
            _permit: permit,
        })
    }

    /// Returns the stamp in the file.
    pub fn stamp(&self) -> Stamp {
        lock(&self.own).stamp
    }

    /// Returns a number that changes with the schema.
    pub fn schema_version(&self) -> u64 {
        self.schema_version.load(Ordering::SeqCst)
    }

    /// Returns whether the WAL has room for another write. If it has none, this first retries the
    /// truncation, because no further change would.
    ///
    /// # Errors
    /// If the size of the WAL cannot be read.
    pub fn make_room_in_wal(&self) -> io::Result<bool> {
        let (path, count) = (&self.stored.path, lock(&self.stored.hashes).len() as u32);
        if !wal::is_overfull(path, count)? {
            return Ok(true);
        }
        wal::enforce_limit(path, count, |age| self.pool.abort_readers(age));
        Ok(!wal::is_overfull(path, count)?)
    }

    /// Reads all pages, and compares them with their checksum. Changes go on meanwhile.
    ///
    /// # Errors
    /// If the file is damaged, and those of SQLite.
    pub fn verify(self: &Arc<Self>) -> Result<Instant, PagesError> {
        let view = View::open(Arc::clone(self))?;
        let mut found = Vec::new();
        for page in view.pages() {
            let page = page?;
            found.resize(page.number as usize - 1, 0);
            found.push(page.hash());
        }
        let mut hashes = lock(&self.stored.hashes);
        if hashes.is_empty() {
            *hashes = found;
        } else {
            // A change has noted its own hashes, which may be newer than the view.
            let unknown = hashes.iter_mut().zip(found).filter(|(hash, _)| **hash == 0);
            unknown.for_each(|(hash, found)| *hash = found);
        }
        Ok(Instant::now())
    }

    /// Returns the change that these pages make to the state at `base`, if they make one. The file must be verified.
    ///
    /// # Errors
    /// If the database has changed since, or an old page is damaged, and those of SQLite.
    pub fn compare(&self, base: u64, written: Vec<Page>) -> Result<Option<Change>, PagesError> {
        let own = lock(&self.own);
        if own.stamp.index != base {
            return Err(PagesError::Overtaken);
        }
        self.stored.watch(self.compare_in(&own, written))
    }

    fn compare_in(&self, own: &Own, written: Vec<Page>) -> Result<Option<Change>, PagesError> {
        let reading = own.connection.unchecked_transaction()?;
        let (hashes, mut pages) = (lock(&self.stored.hashes), Vec::new());
        for page in written {
            let old = Page::read(&reading, page.number)?;
            if old.as_ref().map(Page::hash) != hashes.get(page.number as usize - 1).copied() {
                return Err(PagesError::damaged("a page is not what was written"));
            }
            if old.as_ref() != Some(&page) {
                pages.push(page);
            }
        }
        let checksum = checksum_with(&reading, pages.iter().cloned().map(Ok))?;
        Ok((!pages.is_empty()).then_some(Change {
            base: own.stamp.index,
            checksum,
            pages,
        }))
    }

    /// Replaces some pages, unless the file has this change already. `pages` is called twice, and must give the same each time.
    ///
    /// # Errors
    /// Damage, if the pages don't lead to the stamp's checksum. After any other error, the call can be repeated.
    pub fn change<I>(&self, pages: impl Fn() -> I, stamp: Stamp) -> Result<(), PagesError>
    where
        I: Iterator<Item = Result<Page, PagesError>>,
    {
        let mut own = lock(&self.own);
        // A file may be ahead of the log: after a restart, or if it came from another replica.
        if stamp.index < own.stamp.index || stamp == own.stamp {
            return Ok(());
        }
        self.turns.take_over(&own.connection)?;
        let changed = self.change_in(&mut own, pages, stamp);
        // SQLite does it by itself after some errors.
        if !own.connection.is_autocommit() {
            own.connection.execute_batch("ROLLBACK")?;
        }
        changed
    }

    fn change_in<I>(
        &self,
        own: &mut Own,
        pages: impl Fn() -> I,
        stamp: Stamp,
    ) -> Result<(), PagesError>
    where
        I: Iterator<Item = Result<Page, PagesError>>,
    {
        let old_count = count(&own.connection)?;
        let (mut count, mut new) = (old_count, Vec::new());
        let noted = pages().inspect(|page| {
            if let Ok(page) = page {
                count = page.count().unwrap_or(count);
                new.push((page.number, page.hash()));
            }
        });
        if checksum_with(&own.connection, noted)? != stamp.checksum {
            return Err(PagesError::damaged("a change doesn't fit the file"));
        }
        let views = lock(&self.views);
        for view in views.iter().filter_map(Weak::upgrade) {
            let removed = numbers(count.saturating_add(1)..=old_count);
            let overwritten = new.iter().map(|(number, _)| *number);
            lock(&view).save(&own.connection, overwritten.chain(removed));
        }
        let (before, after) = write(&own.connection, pages(), stamp)?;
        // The next writer must see a new version, and so must a reader that has looked between the two steps.
        let step = u64::from(before != after);
        self.schema_version.fetch_add(step, Ordering::SeqCst);
        own.connection.execute_batch("COMMIT")?;
        self.schema_version.fetch_add(step, Ordering::SeqCst);
        drop(views);
        self.remember(own, stamp, count, &new);
        wal::enforce_limit(&self.stored.path, count, |age| self.pool.abort_readers(age));
        if before.encoding != after.encoding {
            // The new connection reads before the old one closes, so the write-ahead log stays.
            own.connection = connect(&self.stored.path)?;
        }
        // SQLite doesn't know that pages in its memory mean something else now.
        Ok(own.connection.release_memory()?)
    }

    fn remember(&self, own: &mut Own, stamp: Stamp, count: u32, new: &[(u32, u64)]) {
        own.stamp = stamp;
        self.stored.index.store(stamp.index, Ordering::SeqCst);
        let mut hashes = lock(&self.stored.hashes);
        hashes.resize(count as usize, 0);
        for &(number, hash) in new {
            hashes[number as usize - 1] = hash;
        }
        own.watchers.retain(|watcher| watcher.strong_count() > 0);
        for watcher in own.watchers.iter().filter_map(Weak::upgrade) {
            lock(&watcher).extend(new.iter().map(|(number, _)| *number));
        }
    }

    /// Returns the pages in which [`plain`](Self::plain) may differ from the database. Each later change adds its own.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn watch_changes(&self) -> Result<Arc<ChangedPages>, PagesError> {
        let mut own = lock(&self.own);
        let changed = Arc::new(Mutex::new(BTreeSet::from_iter(self.frames.all()?)));
        own.watchers.push(Arc::downgrade(&changed));
        Ok(changed)
    }
}

/// SQLite takes some wrong headers for a file that may only be read. That would look like a fault of the disk.
fn open_plain(path: &Path) -> Result<File, PagesError> {
    let mut first = [0; HEADER_BYTES];
    let opened = File::open(path).and_then(|mut file| file.read_exact(&mut first).map(|()| file));
    let file = opened.map_err(|error| match error.kind() {
        ErrorKind::NotFound => PagesError::damaged("the file is missing"),
        ErrorKind::UnexpectedEof => PagesError::damaged("the file is empty"),
        _ => error.into(),
    })?;
    header::check(&first).map_err(PagesError::damaged)?;
    Ok(file)
}

fn connect(path: &Path) -> Result<Connection, PagesError> {
    let connection = pages::open(path)?;
    // A power cut may take the last commits, but never a part of one. The replica's log has them.
    connection.execute_batch("PRAGMA synchronous = NORMAL")?;
    Ok(connection)
}
