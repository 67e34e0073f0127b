//! Database pages, the unit of replication. They are accessed through SQLite's `sqlite_dbpage`
//! table.

use std::io;
use std::ops::{Range, RangeInclusive};
use std::path::Path;

use bytes::Bytes;
use rusqlite::ffi::{SQLITE_IOERR_CORRUPTFS, SQLITE_IOERR_SHMSIZE};
use rusqlite::types::Null;
use rusqlite::{Connection, OpenFlags, OptionalExtension, params};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use crate::files::header::PAGE_BYTES;
use crate::files::header::{self, Field};

/// SQLite's lock-byte page, which stores no data.
pub const LOCK_PAGE: u32 = (1 << 30) / PAGE_BYTES as u32 + 1;
/// The bytes of page 1 that hold the [`Stamp`].
pub const STAMP: Range<usize> = 72..88;

/// A page and its number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The page number, starting at 1.
    pub number: u32,
    /// The content, with replica-specific bytes zeroed.
    pub content: Bytes,
}

/// The version of a database. Each replica stores the stamp in the 20 reserved bytes of the SQLite
/// header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The index of the last entry that changed the database.
    pub index: u64,
    /// The wrapping sum of all page hashes.
    pub checksum: u64,
}

/// An error from reading or writing pages.
#[derive(Debug, Error)]
pub enum PagesError {
    /// A SQLite operation failed.
    #[error("{0}")]
    Sqlite(#[from] rusqlite::Error),
    /// A file operation failed.
    #[error("{0}")]
    File(#[from] io::Error),
    /// This replica's file is corrupt.
    #[error("{0}")]
    Corrupt(String),
    /// The database has changed since the transaction began.
    #[error("another transaction was committed first")]
    Outdated,
    /// The state machine that owned the database was dropped.
    #[error("the replica is being repaired or stopped")]
    Closed,
}

impl PagesError {
    /// Creates a corruption error.
    pub fn corrupt(reason: &str) -> Self {
        Self::Corrupt(reason.to_owned())
    }

    /// Returns whether this error indicates corruption. A full disk or a failed system call does
    /// not count as corruption. The exception is `EIO` on a read, which SQLite reports as
    /// corruption.
    pub fn is_corruption(&self) -> bool {
        use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
        match self {
            Self::Sqlite(error) => error.sqlite_error().is_some_and(|error| {
                matches!(error.code, DatabaseCorrupt | NotADatabase)
                    || error.extended_code.get() == SQLITE_IOERR_CORRUPTFS
            }),
            other => matches!(other, Self::Corrupt(_)),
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
            error if error.is_corruption() => Self::new(io::ErrorKind::InvalidData, error),
            PagesError::Sqlite(error) if error.sqlite_error().is_some_and(is_full) => {
                Self::new(io::ErrorKind::StorageFull, error)
            }
            error => Self::other(error),
        }
    }
}

impl Page {
    /// Creates a page, zeroing the bytes that differ between replicas.
    pub fn new(number: u32, mut content: Vec<u8>) -> Self {
        if number == 1 {
            // These ranges hold SQLite's change counters, its version and the stamp.
            for range in [24..28, 72..100] {
                content[range].fill(0);
            }
        }
        Self {
            number,
            content: content.into(),
        }
    }

    /// Returns the only page of a new database.
    pub fn of_empty_database() -> Self {
        let mut content = vec![0; PAGE_BYTES];
        header::for_empty_database(&mut content);
        Self::new(1, content)
    }

    /// Reads a page as this connection sees it, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// Returns an error if a SQLite operation fails.
    pub fn read(connection: &Connection, number: u32) -> rusqlite::Result<Option<Self>> {
        let page = read(connection, number)?;
        Ok(page.map(|content| Self::new(number, content)))
    }

    /// Validates a page from a command.
    ///
    /// # Errors
    /// Returns an error if the page cannot be part of a replicated database.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.content.len() != PAGE_BYTES {
            return Err("invalid page length");
        }
        match self.number {
            0 | LOCK_PAGE => Err("invalid page number"),
            1 if *self != Self::new(1, self.content.to_vec()) => {
                Err("page 1 contains replica-specific bytes")
            }
            1 => header::check(&self.content),
            _ => Ok(()),
        }
    }

    /// Returns the database's page count if this is page 1.
    pub fn count(&self) -> Option<u32> {
        (self.number == 1).then(|| Field::Count.get(&self.content))
    }

    /// Returns the page's contribution to the database checksum.
    pub fn hash(&self) -> u64 {
        xxh3_64_with_seed(&self.content, self.number.into())
    }
}

impl Stamp {
    /// Returns the stamp of a new database.
    pub fn of_empty_database() -> Self {
        let checksum = Page::of_empty_database().hash();
        Self { index: 0, checksum }
    }

    /// Encodes the stamp for page 1.
    pub fn to_bytes(self) -> Vec<u8> {
        [self.index, self.checksum].map(u64::to_le_bytes).concat()
    }

    /// Reads the stamp as this connection sees it.
    ///
    /// # Errors
    /// Returns an error if a SQLite operation fails.
    pub fn read(connection: &Connection) -> rusqlite::Result<Self> {
        let Some(page) = read(connection, 1)? else {
            return Ok(Self::default());
        };
        let number = |offset: usize| {
            u64::from_le_bytes(
                page[offset..offset + 8]
                    .try_into()
                    .expect("slice should have eight bytes"),
            )
        };
        Ok(Self {
            index: number(STAMP.start),
            checksum: number(STAMP.start + 8),
        })
    }
}

/// Opens an existing database, and fails if the file is missing. By default, SQLite would create an
/// empty database instead.
///
/// # Errors
/// Returns an error if a SQLite operation fails.
pub fn connect(path: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(path, flags)?;
    // On macOS, a checkpoint survives a power loss only if it flushes the drive's cache.
    connection.execute_batch("PRAGMA checkpoint_fullfsync = ON")?;
    Ok(connection)
}

/// Opens a database for page access. The connection works even if the schema is invalid.
///
/// # Errors
/// Returns an error if a SQLite operation fails.
pub fn open(path: &Path) -> rusqlite::Result<Connection> {
    let connection = connect(path)?;
    // Without this, SQLite rejects all statements if it cannot parse the schema.
    connection.execute_batch("PRAGMA writable_schema = ON")?;
    Ok(connection)
}

/// Returns the page count as this connection sees it.
///
/// # Errors
/// Returns an error if a SQLite operation fails.
pub fn count(connection: &Connection) -> rusqlite::Result<u32> {
    connection.query_row("PRAGMA page_count", [], |row| row.get(0))
}

/// Iterates over page numbers, skipping the lock-byte page.
pub fn numbers(pages: RangeInclusive<u32>) -> impl Iterator<Item = u32> {
    pages.filter(|number| *number != LOCK_PAGE)
}

/// Returns the checksum that the database would have after writing `pages`.
///
/// # Errors
/// Returns an error if a SQLite operation fails, or `pages` yields an error.
pub fn checksum_with(
    connection: &Connection,
    pages: impl IntoIterator<Item = Result<Page, PagesError>>,
) -> Result<u64, PagesError> {
    let before = count(connection)?;
    let mut checksum = Stamp::read(connection)?.checksum;
    let mut after = before;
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

/// The header fields that affect open connections.
#[derive(PartialEq, Eq)]
pub struct Schema {
    cookie: u32,
    /// The text encoding. A connection keeps using the encoding that the database had when the
    /// connection first read it.
    pub encoding: u32,
}

impl Schema {
    fn from_first_page(first: &[u8]) -> Self {
        Self {
            cookie: Field::SchemaCookie.get(first),
            encoding: Field::Encoding.get(first),
        }
    }
}

/// Replaces pages as the last step of a transaction. Returns the schema fields of the header before
/// and after the write.
///
/// # Errors
/// Returns an error if a SQLite operation fails, or `pages` yields an error.
pub fn write(
    connection: &Connection,
    pages: impl IntoIterator<Item = Result<Page, PagesError>>,
    stamp: Stamp,
) -> Result<(Schema, Schema), PagesError> {
    let mut first = read(connection, 1)?.ok_or_else(|| PagesError::corrupt("the file is empty"))?;
    let before = Schema::from_first_page(&first);
    let old_count = Field::Count.get(&first);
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
    // Write page 1 last, because writing it makes SQLite reload the schema from the other pages.
    let after = Schema::from_first_page(&first);
    let count = Field::Count.get(&first);
    if count < old_count {
        // Inserting `NULL` removes that page and all later pages, but only if it is the last
        // insert. The old cookie postpones the reload until then.
        Field::SchemaCookie.set(&mut first, before.cookie);
        write.execute(params![1, first])?;
        write.execute(params![count + 1, Null])?;
        connection.pragma_update(None, "schema_version", after.cookie.cast_signed())?;
    } else {
        write.execute(params![1, first])?;
    }
    Ok((before, after))
}

/// Checks that this binary's SQLite supports page access and math functions.
///
/// # Errors
/// Returns an error if SQLite was built without one of them.
pub fn check_build() -> io::Result<()> {
    let connection = Connection::open_in_memory().map_err(io::Error::other)?;
    let text = "SQLite was built without the flags in `apps/.cargo/config.toml`; build this binary \
         from the `apps` directory";
    connection
        .prepare("SELECT sqrt(pgno) FROM sqlite_dbpage")
        .map_err(|error| io::Error::other(format!("{error}: {text}")))?;
    Ok(())
}

fn read(connection: &Connection, number: u32) -> rusqlite::Result<Option<Vec<u8>>> {
    let read = "SELECT data FROM main.sqlite_dbpage WHERE pgno = ?";
    let mut read = connection.prepare_cached(read)?;
    read.query_row([number], |row| row.get(0)).optional()
}
