//! The pages of a database. They are what the replicas exchange, through SQLite's table `sqlite_dbpage`.

use std::io;
use std::ops::{Range, RangeInclusive};
use std::path::Path;

use bytes::Bytes;
use rusqlite::{Connection, OptionalExtension, params};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::files::header::{self, Field};

/// The length of a page.
pub const PAGE_BYTES: usize = 4096;
/// SQLite locks the bytes of this page, and stores nothing there.
pub const LOCK_PAGE: u32 = (1 << 30) / PAGE_BYTES as u32 + 1;
/// The bytes of the first page that have its [`Stamp`].
const STAMP: Range<usize> = 72..88;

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
    /// The pages of a command are wrong. Every replica finds that.
    #[error("the change is invalid, and was not made: {0}")]
    Invalid(&'static str),
    /// The files of this replica are wrong.
    #[error(
        "the database is no longer the same as on other replicas; it heals at a start, if another replica is up"
    )]
    Damaged,
}

impl PagesError {
    /// Whether the database is not what was written.
    pub fn is_damage(&self) -> bool {
        use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
        match self {
            Self::Sqlite(error) => matches!(
                error.sqlite_error_code(),
                Some(DatabaseCorrupt | NotADatabase)
            ),
            other => matches!(other, Self::Damaged),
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
    pub fn check(&self) -> Result<(), PagesError> {
        if self.content.len() != PAGE_BYTES {
            return Err(PagesError::Invalid("a page has a wrong length"));
        }
        match self.number {
            0 | LOCK_PAGE => Err(PagesError::Invalid("a page has a wrong number")),
            1 if *self != Self::new(1, self.content.to_vec()) => {
                Err(PagesError::Invalid("the first page has a stamp"))
            }
            1 => header::check(&self.content).map_err(PagesError::Invalid),
            _ => Ok(()),
        }
    }

    /// Its part of the checksum.
    pub fn hash(&self) -> u64 {
        xxh3_64_with_seed(&self.content, self.number.into())
    }
}

impl Stamp {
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

/// Opens a database for its pages. The connection works whatever they contain.
///
/// # Errors
/// Those of SQLite.
pub fn open(path: &Path) -> rusqlite::Result<Connection> {
    let connection = Connection::open(path)?;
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
        if page.number == 1 {
            after = Field::Count.get(&page.content);
        }
        checksum = checksum
            .wrapping_sub(old(page.number)?)
            .wrapping_add(page.hash());
    }
    for number in numbers(after + 1..=before) {
        checksum = checksum.wrapping_sub(old(number)?);
    }
    Ok(checksum)
}

/// Replaces pages, as the last part of a transaction. Returns whether texts have another encoding now.
///
/// # Errors
/// Those of SQLite, and of the pages.
pub fn write(
    connection: &Connection,
    pages: impl IntoIterator<Item = Result<Page, PagesError>>,
    stamp: Stamp,
) -> Result<bool, PagesError> {
    let mut first = read(connection, 1)?.unwrap_or_else(|| vec![0; PAGE_BYTES]);
    let encoding = Field::Encoding.get(&first);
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
    let stamp = [stamp.index, stamp.checksum].map(u64::to_le_bytes).concat();
    first[STAMP].copy_from_slice(&stamp);
    // With the first page, SQLite notices that tables may have changed, and reads the others. So it comes last.
    write.execute(params![1, first])?;
    Ok(Field::Encoding.get(&first) != encoding)
}

fn read(connection: &Connection, number: u32) -> rusqlite::Result<Option<Vec<u8>>> {
    let read = "SELECT data FROM main.sqlite_dbpage WHERE pgno = ?";
    let mut read = connection.prepare_cached(read)?;
    read.query_row([number], |row| row.get(0)).optional()
}
