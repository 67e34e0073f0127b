//! The pages of a database. They are what the replicas exchange, through SQLite's table `sqlite_dbpage`.

use std::io;
use std::ops::{Range, RangeInclusive};
use std::path::Path;

use bytes::Bytes;
use rusqlite::ffi::{SQLITE_IOERR_CORRUPTFS, SQLITE_IOERR_SHMSIZE};
use rusqlite::{Connection, OpenFlags, OptionalExtension, params};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::files::header::{self, Field};

/// The length of a page.
pub const PAGE_BYTES: usize = 4096;
/// SQLite locks the bytes of this page, and stores nothing there.
pub const LOCK_PAGE: u32 = (1 << 30) / PAGE_BYTES as u32 + 1;
/// The bytes of the first page that have its [`Stamp`].
pub const STAMP: Range<usize> = 72..88;

/// A page with its number. The first has the number 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The number.
    pub number: u32,
    /// The content, without the bytes that each replica has of its own.
    pub content: Bytes,
}

/// A note of each replica in its first page, where SQLite leaves 20 bytes free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The index of the last entry that has changed the database.
    pub index: u64,
    /// The sum of all pages' hashes.
    pub checksum: u64,
}

/// Pages could not be read or written.
#[derive(Debug, Error)]
pub enum PagesError {
    /// SQLite has failed.
    #[error("{0}")]
    Sqlite(#[from] rusqlite::Error),
    /// A file has failed.
    #[error("{0}")]
    File(#[from] io::Error),
    /// The files of this replica are wrong.
    #[error("{0}")]
    Damaged(String),
    /// The database has changed since a transaction began.
    #[error("another transaction was committed first")]
    Overtaken,
    /// The state machine that owned the database was dropped.
    #[error("the replica is being repaired or stopped")]
    Closed,
}

impl PagesError {
    /// Creates the error for a wrong file.
    pub fn damaged(finding: &str) -> Self {
        Self::Damaged(finding.to_owned())
    }

    /// Whether the database is not what was written. A full disk or a failed system call is not
    /// corruption, with the exception of `EIO` on a read, which SQLite itself reports as corruption.
    pub fn is_damage(&self) -> bool {
        use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
        match self {
            Self::Sqlite(error) => error.sqlite_error().is_some_and(|error| {
                matches!(error.code, DatabaseCorrupt | NotADatabase)
                    || error.extended_code.get() == SQLITE_IOERR_CORRUPTFS
            }),
            other => matches!(other, Self::Damaged(_)),
        }
    }
}

/// Only corruption becomes [`io::ErrorKind::InvalidData`].
impl From<PagesError> for io::Error {
    fn from(error: PagesError) -> Self {
        let is_full = |error: &rusqlite::ffi::Error| {
            error.code == rusqlite::ErrorCode::DiskFull
                || error.extended_code.get() == SQLITE_IOERR_SHMSIZE
        };
        match error {
            PagesError::File(error) => error,
            error if error.is_damage() => Self::new(io::ErrorKind::InvalidData, error),
            PagesError::Sqlite(error) if error.sqlite_error().is_some_and(is_full) => {
                Self::new(io::ErrorKind::StorageFull, error)
            }
            error => Self::other(error),
        }
    }
}

impl Page {
    /// Takes out what is not the same on all replicas.
    pub fn new(number: u32, mut content: Vec<u8>) -> Self {
        if number == 1 {
            // SQLite counts changes here, and tells its version, around the stamp.
            for own in [24..28, 72..100] {
                content[own].fill(0);
            }
        }
        Self {
            number,
            content: content.into(),
        }
    }

    /// The only page of a database in which nothing was ever written.
    pub fn of_empty_database() -> Self {
        let mut content = vec![0; PAGE_BYTES];
        header::for_empty_database(&mut content);
        Self::new(1, content)
    }

    /// Reads a page of the state that this connection sees, if there is one.
    ///
    /// # Errors
    /// Those of SQLite.
    pub fn read(connection: &Connection, number: u32) -> rusqlite::Result<Option<Self>> {
        let page = read(connection, number)?;
        Ok(page.map(|content| Self::new(number, content)))
    }

    /// Checks a page that has come in a command.
    ///
    /// # Errors
    /// If no database of a replica can have it.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.content.len() != PAGE_BYTES {
            return Err("a page has a wrong length");
        }
        match self.number {
            0 | LOCK_PAGE => Err("a page has a wrong number"),
            1 if *self != Self::new(1, self.content.to_vec()) => Err("the first page has a stamp"),
            1 => header::check(&self.content),
            _ => Ok(()),
        }
    }

    /// The number of all pages, if this is the first one.
    pub fn count(&self) -> Option<u32> {
        (self.number == 1).then(|| Field::Count.get(&self.content))
    }

    /// Its part of the checksum.
    pub fn hash(&self) -> u64 {
        xxh3_64_with_seed(&self.content, self.number.into())
    }
}

impl Stamp {
    /// The stamp of a database in which nothing was ever written.
    pub fn of_empty_database() -> Self {
        let checksum = Page::of_empty_database().hash();
        Self { index: 0, checksum }
    }

    /// The bytes for the first page.
    pub fn to_bytes(self) -> Vec<u8> {
        [self.index, self.checksum].map(u64::to_le_bytes).concat()
    }

    /// Reads the stamp of the state that this connection sees.
    ///
    /// # Errors
    /// Those of SQLite.
    pub fn read(connection: &Connection) -> rusqlite::Result<Self> {
        let Some(page) = read(connection, 1)? else {
            return Ok(Self::default());
        };
        let number = |at: usize| u64::from_le_bytes(page[at..at + 8].try_into().expect("eight"));
        Ok(Self {
            index: number(STAMP.start),
            checksum: number(STAMP.start + 8),
        })
    }
}

/// Opens a database that exists. SQLite would otherwise create an empty one in the place of a lost file.
///
/// # Errors
/// Those of SQLite.
pub fn connect(path: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    Connection::open_with_flags(path, flags)
}

/// Opens a database for its pages. The connection works whatever they contain.
///
/// # Errors
/// Those of SQLite.
pub fn open(path: &Path) -> rusqlite::Result<Connection> {
    let connection = connect(path)?;
    // SQLite would otherwise refuse all statements if it can't parse the schema.
    connection.execute_batch("PRAGMA writable_schema = ON")?;
    Ok(connection)
}

/// Returns how many pages there are in the state that this connection sees.
///
/// # Errors
/// Those of SQLite.
pub fn count(connection: &Connection) -> rusqlite::Result<u32> {
    connection.query_row("PRAGMA page_count", [], |row| row.get(0))
}

/// Returns these numbers without that of the page that has no content.
pub fn numbers(pages: RangeInclusive<u32>) -> impl Iterator<Item = u32> {
    pages.filter(|number| *number != LOCK_PAGE)
}

/// Returns the checksum after these pages have replaced those that the connection sees.
///
/// # Errors
/// Those of SQLite, and of the pages.
pub fn checksum_with(
    connection: &Connection,
    pages: impl IntoIterator<Item = Result<Page, PagesError>>,
) -> Result<u64, PagesError> {
    let before = count(connection)?;
    let (mut checksum, mut after) = (Stamp::read(connection)?.checksum, before);
    let old = |number| {
        let page = Page::read(connection, number)?;
        Ok::<_, PagesError>(page.map_or(0, |page| page.hash()))
    };
    for page in pages {
        let page = page?;
        after = page.count().unwrap_or(after);
        checksum = checksum
            .wrapping_sub(old(page.number)?)
            .wrapping_add(page.hash());
    }
    for number in numbers(after.saturating_add(1)..=before) {
        checksum = checksum.wrapping_sub(old(number)?);
    }
    Ok(checksum)
}

/// The parts of a header that concern open connections.
#[derive(PartialEq, Eq)]
pub struct Schema {
    cookie: u32,
    /// The encoding of texts. A connection keeps its first one.
    pub encoding: u32,
}

impl Schema {
    fn of(first: &[u8]) -> Self {
        Self {
            cookie: Field::SchemaCookie.get(first),
            encoding: Field::Encoding.get(first),
        }
    }
}

/// Replaces pages, as the last part of a transaction. Returns the schema before and after.
///
/// # Errors
/// Those of SQLite, and of the pages.
pub fn write(
    connection: &Connection,
    pages: impl IntoIterator<Item = Result<Page, PagesError>>,
    stamp: Stamp,
) -> Result<(Schema, Schema), PagesError> {
    let mut first = read(connection, 1)?.ok_or_else(|| PagesError::damaged("the file is empty"))?;
    let before = Schema::of(&first);
    let write = "INSERT INTO main.sqlite_dbpage (pgno, data) VALUES (?, ?)";
    let mut write = connection.prepare_cached(write)?;
    for page in pages {
        let page = page?;
        match page.number {
            1 => first = page.content.to_vec(),
            number => write
                .execute(params![number, &page.content[..]])
                .map(drop)?,
        }
    }
    first[STAMP].copy_from_slice(&stamp.to_bytes());
    // With the first page, SQLite notices that tables may have changed, and reads the others. So it comes last.
    write.execute(params![1, first])?;
    Ok((before, Schema::of(&first)))
}

/// Checks that this program can read and write pages.
///
/// # Errors
/// If SQLite was built without that.
pub fn check_build() -> io::Result<()> {
    let connection = Connection::open_in_memory().map_err(io::Error::other)?;
    let text = "SQLite was built without the settings of `apps/.cargo/config.toml`: build this program in the folder `apps`";
    let prepared = connection.prepare("SELECT * FROM sqlite_dbpage").map(drop);
    prepared.map_err(|_| io::Error::other(text))
}

fn read(connection: &Connection, number: u32) -> rusqlite::Result<Option<Vec<u8>>> {
    let read = "SELECT data FROM main.sqlite_dbpage WHERE pgno = ?";
    let mut read = connection.prepare_cached(read)?;
    read.query_row([number], |row| row.get(0)).optional()
}
