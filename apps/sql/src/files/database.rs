//! The file of a replica, and the only connection that commits to it.
//!
//! A wrong change and a damaged file both show as a wrong checksum. All replicas must refuse the first, and one replica must stop for
//! the second. So the hash of each page is kept in memory: the hashes judge a change, and the file is compared with the hashes.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rusqlite::Connection;

use crate::files::header::Field;
use crate::files::pages::{self, PAGE_BYTES, Page, PagesError, Stamp, count, numbers, write};
use crate::files::turns::Turns;

/// The hashes of pages, by their numbers.
type Hashes = BTreeMap<u32, u64>;

/// The file of a replica.
pub struct Database {
    path: PathBuf,
    connection: Connection,
    hashes: Hashes,
    /// The stamp in the file.
    pub stamp: Stamp,
    /// The clients that want to write.
    pub turns: Arc<Turns>,
}

impl Database {
    /// Opens the file, and reads all its pages. A file that `is_new` gets its first stamp.
    ///
    /// # Errors
    /// If the file can't be read, or is damaged.
    pub fn open(path: &Path, is_new: bool) -> Result<Self, PagesError> {
        let connection = connect(path)?;
        // This lets SQLite make the files beside it.
        connection.execute_batch("BEGIN IMMEDIATE")?;
        if is_new {
            stamp_first(&connection)?;
        }
        connection.execute_batch("COMMIT; BEGIN")?;
        let stamp = Stamp::read(&connection)?;
        let mut hashes = Hashes::new();
        for number in numbers(1..=count(&connection)?) {
            hashes.extend(Page::read(&connection, number)?.map(|page| (number, page.hash())));
        }
        connection.execute_batch("COMMIT")?;
        if sum(hashes.values()) != stamp.checksum {
            return Err(PagesError::Damaged);
        }
        Ok(Self {
            path: path.to_owned(),
            connection,
            hashes,
            stamp,
            turns: Arc::default(),
        })
    }

    /// Replaces some pages. `pages` is called twice, and must give the same each time.
    ///
    /// # Errors
    /// [`PagesError::Invalid`] if the pages don't fit the database or the stamp: that is the same on all replicas, and changes nothing.
    /// After any other error, this replica must stop.
    pub fn change<I>(&mut self, pages: impl Fn() -> I, stamp: Stamp) -> Result<(), PagesError>
    where
        I: Iterator<Item = Result<Page, PagesError>>,
    {
        self.turns.take_over(&self.connection)?;
        let judged = self.judge(pages(), stamp.checksum);
        let (new, count) = judged.or_else(|error| self.roll_back(error))?;
        let has_other_encoding = write(&self.connection, pages(), stamp)?;
        self.commit(stamp, has_other_encoding)?;
        while self.count() > count {
            self.hashes.pop_last();
        }
        self.hashes.extend(new);
        Ok(())
    }

    /// Replaces all pages by the `count` pages of a snapshot.
    ///
    /// # Errors
    /// If the snapshot is damaged, and those of the disk.
    pub fn restore(
        &mut self,
        snapshot: &mut dyn Read,
        count: u32,
        stamp: Stamp,
    ) -> Result<(), PagesError> {
        self.turns.take_over(&self.connection)?;
        let mut hashes = Hashes::new();
        let pages = numbers(1..=count).map(|number| {
            let mut content = vec![0; PAGE_BYTES];
            snapshot.read_exact(&mut content)?;
            let page = Page::new(number, content);
            hashes.insert(number, page.hash());
            Ok(page)
        });
        let written = write(&self.connection, pages, stamp);
        let has_other_encoding = written.or_else(|error| self.roll_back(error))?;
        if sum(hashes.values()) != stamp.checksum {
            let text = "the snapshot is damaged: its checksum is wrong";
            return self.roll_back(io::Error::other(text).into());
        }
        self.commit(stamp, has_other_encoding)?;
        self.hashes = hashes;
        Ok(())
    }

    fn count(&self) -> u32 {
        self.hashes.keys().next_back().copied().unwrap_or(0)
    }

    /// Checks a change. Returns the hashes of its pages, and the number of all pages after it.
    fn judge(
        &self,
        pages: impl Iterator<Item = Result<Page, PagesError>>,
        checksum: u64,
    ) -> Result<(Hashes, u32), PagesError> {
        let (mut new, mut count) = (Hashes::new(), self.count());
        for page in pages {
            let page = page?;
            page.check()?;
            if page.number == 1 {
                count = Field::Count.get(&page.content);
            }
            new.insert(page.number, page.hash());
        }
        if new.keys().any(|number| *number > count) {
            return Err(PagesError::Invalid("a page is behind the end"));
        }
        if !numbers(self.count() + 1..=count).all(|number| new.contains_key(&number)) {
            return Err(PagesError::Invalid("a new page is missing"));
        }
        let mut after = self.stamp.checksum.wrapping_add(sum(new.values()));
        let cut_off = numbers(count.saturating_add(1)..=self.count());
        for number in new.keys().copied().chain(cut_off) {
            after = after.wrapping_sub(self.verified_hash(number)?);
        }
        match after == checksum {
            true => Ok((new, count)),
            false => Err(PagesError::Invalid("its checksum is wrong")),
        }
    }

    /// Returns the hash of a page after comparing it with the file, or 0 if there is no such page.
    fn verified_hash(&self, number: u32) -> Result<u64, PagesError> {
        let found = Page::read(&self.connection, number)?.map(|page| page.hash());
        match found.as_ref() == self.hashes.get(&number) {
            true => Ok(found.unwrap_or(0)),
            false => Err(PagesError::Damaged),
        }
    }

    fn roll_back<T>(&self, error: PagesError) -> Result<T, PagesError> {
        // SQLite does it by itself after some errors.
        if !self.connection.is_autocommit() {
            self.connection.execute_batch("ROLLBACK")?;
        }
        Err(error)
    }

    fn commit(&mut self, stamp: Stamp, has_other_encoding: bool) -> Result<(), PagesError> {
        self.connection.execute_batch("COMMIT")?;
        self.stamp = stamp;
        if has_other_encoding {
            // A connection keeps its first encoding. The new one opens before the old one closes, so the write-ahead log stays.
            self.connection = connect(&self.path)?;
        }
        // SQLite doesn't know that pages in its memory mean something else now.
        Ok(self.connection.release_memory()?)
    }
}

fn sum<'a>(hashes: impl Iterator<Item = &'a u64>) -> u64 {
    hashes.fold(0, |sum, hash| sum.wrapping_add(*hash))
}

fn connect(path: &Path) -> Result<Connection, PagesError> {
    let connection = pages::open(path)?;
    connection.execute_batch("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL")?;
    if connection.prepare("SELECT * FROM sqlite_dbpage").is_err() {
        let text = "SQLite was built without the settings of `apps/.cargo/config.toml`: build this program in the folder `apps`";
        return Err(io::Error::other(text).into());
    }
    Ok(connection)
}

/// Gives a new database its checksum.
fn stamp_first(connection: &Connection) -> Result<(), PagesError> {
    if count(connection)? > 1 {
        let text = "the file `position` is missing beside the database: replace this replica";
        return Err(io::Error::other(text).into());
    }
    let first = Page::read(connection, 1)?;
    let stamp = Stamp {
        index: 0,
        checksum: first.map_or(0, |page| page.hash()),
    };
    write(connection, [], stamp).map(drop)
}
