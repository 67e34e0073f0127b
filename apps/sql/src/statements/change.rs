//! The changes that a transaction has made.

use std::collections::BTreeSet;
use std::io;

use rusqlite::Connection;
use rusqlite::ffi::SQLITE_CONSTRAINT_COMMITHOOK;

use crate::files::frames::Frames;
use crate::files::pages::{Page, PagesError, Stamp, checksum_with, count, numbers};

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

/// Lets a transaction write, and begins it if it hasn't read. Returns how many pages there are, for [`take`].
///
/// # Errors
/// Those of SQLite, also if what was read has changed since.
pub fn begin(connection: &Connection) -> rusqlite::Result<u32> {
    if connection.is_autocommit() {
        connection.execute_batch("BEGIN IMMEDIATE")?;
    }
    count(connection)
}

/// Takes a transaction back, and returns what it had changed, if anything.
///
/// # Errors
/// Those of SQLite and its files, and if a row is missing that another one refers to. The transaction is taken back also then.
pub fn take(
    connection: &Connection,
    frames: &Frames,
    before: u32,
) -> Result<Option<Change>, PagesError> {
    let written = written(connection, frames, before);
    end(connection)?;
    let (base, written) = written?;
    let mut pages = Vec::new();
    for page in written {
        if Page::read(connection, page.number)?.as_ref() != Some(&page) {
            pages.push(page);
        }
    }
    if pages.is_empty() {
        return Ok(None);
    }
    let checksum = checksum_with(connection, pages.iter().cloned().map(Ok))?;
    Ok(Some(Change {
        base,
        checksum,
        pages,
    }))
}

/// SQLite looks only at `COMMIT` whether all rows are there that others refer to. Then the connection refuses it, and takes everything back.
fn end(connection: &Connection) -> rusqlite::Result<()> {
    let Err(error) = connection.execute_batch("COMMIT") else {
        return Ok(());
    };
    if !connection.is_autocommit() {
        connection.execute_batch("ROLLBACK")?;
    }
    match error.sqlite_error() {
        Some(error) if error.extended_code.get() == SQLITE_CONSTRAINT_COMMITHOOK => Ok(()),
        _ => Err(error),
    }
}

/// The index of the change before, and the pages that the transaction has written.
fn written(
    connection: &Connection,
    frames: &Frames,
    before: u32,
) -> Result<(u64, Vec<Page>), PagesError> {
    // Tables for the search in texts keep new words in memory until there is a savepoint.
    connection.execute_batch("SAVEPOINT written; RELEASE written")?;
    let listed = listed(connection, frames)?;
    let after = count(connection)?;
    let mut written = BTreeSet::from_iter(listed.iter().copied());
    // SQLite writes the first page only when the transaction ends.
    written.insert(1);
    written.extend(numbers(before + 1..=after));
    let pages = written.into_iter().filter(|number| *number <= after);
    let pages = pages.filter_map(|number| Page::read(connection, number).transpose());
    let pages = pages.collect::<rusqlite::Result<_>>()?;
    let base = Stamp::read(connection)?.index;
    if listed.is_empty() {
        prove_that_changes_are_listed(connection, frames)?;
    }
    Ok((base, pages))
}

/// Has SQLite write all pages that the transaction has changed, but for the first, and returns their numbers.
fn listed(connection: &Connection, frames: &Frames) -> Result<Vec<u32>, PagesError> {
    if connection.is_busy() {
        // SQLite would leave out the pages at which a statement reads.
        return Err(io::Error::other("a statement of the transaction still runs").into());
    }
    connection.cache_flush()?;
    Ok(frames.uncommitted()?)
}

/// Changes something that must be listed. Otherwise, changes of the transaction could be missing in the list as well, and its client would
/// believe them committed.
fn prove_that_changes_are_listed(
    connection: &Connection,
    frames: &Frames,
) -> Result<(), PagesError> {
    connection.execute_batch("CREATE TABLE little_raft_never_committed (x)")?;
    match listed(connection, frames)?.is_empty() {
        true => {
            let text = "SQLite doesn't say which pages have changed; nothing was committed, and this replica must be started again";
            Err(io::Error::other(text).into())
        }
        false => Ok(()),
    }
}
