//! The changes that a transaction has made.

use std::collections::BTreeSet;
use std::io;

use rusqlite::Connection;
use rusqlite::ffi::SQLITE_CONSTRAINT_COMMITHOOK;

use crate::files::frames::Frames;
use crate::files::pages::{Page, PagesError, Stamp, count, numbers};

/// Lets a transaction write, and begins it if it hasn't read. The database may grow to `count_max` pages. Returns how many pages there
/// are, for [`take`].
///
/// # Errors
/// Those of SQLite, also if what was read has changed since.
pub fn begin(connection: &Connection, count_max: u32) -> rusqlite::Result<u32> {
    if connection.is_autocommit() {
        connection.prepare_cached("BEGIN IMMEDIATE")?.execute([])?;
    }
    limit(connection, count_max)?;
    count(connection)
}

fn limit(connection: &Connection, count_max: u32) -> rusqlite::Result<()> {
    let limit = format!("PRAGMA max_page_count = {count_max}");
    connection.query_row(&limit, [], |_| Ok(()))
}

/// Takes a transaction back. Returns the index of the change before it, and the pages that it had written. Some may be as they were.
///
/// # Errors
/// Those of SQLite and its files, and if a row is missing that another one refers to. The transaction is taken back also then.
pub fn take(
    connection: &Connection,
    frames: &Frames,
    before: u32,
) -> Result<(u64, Vec<Page>), PagesError> {
    let written = written(connection, frames, before);
    end(connection)?;
    written
}

/// Takes a transaction back, unless SQLite has done that already.
pub fn roll_back(connection: &Connection) {
    if !connection.is_autocommit() {
        // A connection that keeps its transaction is not used again.
        let _ = connection.execute_batch("ROLLBACK");
    }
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
    limit(connection, u32::MAX - 1)?;
    connection.execute_batch("CREATE TABLE little_raft_never_committed (x)")?;
    match listed(connection, frames)?.is_empty() {
        true => {
            let text = "SQLite doesn't say which pages have changed; nothing was committed, and this replica must be started again";
            Err(io::Error::other(text).into())
        }
        false => Ok(()),
    }
}
