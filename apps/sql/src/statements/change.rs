//! Captures the pages that a transaction has changed.

use std::collections::BTreeSet;
use std::io;

use rusqlite::ffi::SQLITE_CONSTRAINT_COMMITHOOK;
use rusqlite::{Connection, MAIN_DB, TransactionState};

use crate::files::frames::Frames;
use crate::files::pages::{Page, PagesError, Stamp, count, numbers};

/// Prepares a transaction for writing, and begins one if none is open. The database may grow to
/// `max_count` pages. Returns the current page count, for [`take`].
///
/// # Errors
/// Returns an error if a SQLite operation fails, including when the transaction's snapshot is
/// outdated.
pub fn begin(connection: &Connection, max_count: u32) -> rusqlite::Result<u32> {
    if connection.is_autocommit() {
        release_leaked_snapshot(connection)?;
        connection.prepare_cached("BEGIN IMMEDIATE")?.execute([])?;
    }
    limit(connection, max_count)?;
    count(connection)
}

/// Releases a snapshot that has outlived its transaction. An R-tree keeps a blob open if it fails
/// with `OR ROLLBACK`, until the schema is reset. No statement may be running.
///
/// # Errors
/// Returns an error if a SQLite operation fails.
pub fn release_leaked_snapshot(connection: &Connection) -> rusqlite::Result<()> {
    if connection.is_autocommit()
        && connection.transaction_state(Some(MAIN_DB))? != TransactionState::None
    {
        connection.flush_prepared_statement_cache();
        connection.execute_batch("PRAGMA writable_schema = RESET")?;
    }
    Ok(())
}

fn limit(connection: &Connection, max_count: u32) -> rusqlite::Result<()> {
    let limit = format!("PRAGMA max_page_count = {max_count}");
    connection.query_row(&limit, [], |_| Ok(()))
}

/// Captures the pages that the open transaction wrote, and then rolls the transaction back.
///
/// Returns the index of the change on which the transaction was based, together with the captured
/// pages. A page is included even if the transaction wrote it without changing its contents.
///
/// # Errors
/// Returns an error if a SQLite or file operation fails, or a foreign key is violated. The
/// transaction is still rolled back.
pub fn take(
    connection: &Connection,
    frames: &Frames,
    before: u32,
) -> Result<(u64, Vec<Page>), PagesError> {
    let written = written_pages(connection, frames, before);
    check_and_roll_back(connection)?;
    written
}

/// Rolls back the open transaction, if any.
pub fn roll_back(connection: &Connection) {
    if !connection.is_autocommit() {
        // If this fails, the connection is not reused.
        let _ = connection.execute_batch("ROLLBACK");
    }
}

/// Ends the transaction with a `COMMIT`, because SQLite checks deferred foreign keys only at commit
/// time. The commit hook then turns the commit into a rollback.
fn check_and_roll_back(connection: &Connection) -> rusqlite::Result<()> {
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

/// Returns the index of the preceding change and the pages that the transaction has written.
fn written_pages(
    connection: &Connection,
    frames: &Frames,
    before: u32,
) -> Result<(u64, Vec<Page>), PagesError> {
    // A savepoint makes full-text tables flush their pending terms.
    connection.execute_batch("SAVEPOINT written; RELEASE written")?;
    let listed = flush_dirty_pages(connection, frames)?;
    let after = count(connection)?;
    let mut written: BTreeSet<u32> = listed.iter().copied().collect();
    // SQLite writes page 1 only at commit.
    written.insert(1);
    written.extend(numbers(before + 1..=after));
    let pages = written.into_iter().filter(|number| *number <= after);
    let pages = pages.filter_map(|number| Page::read(connection, number).transpose());
    let pages = pages.collect::<rusqlite::Result<_>>()?;
    let base = Stamp::read(connection)?.index;
    if listed.is_empty() {
        verify_change_tracking(connection, frames)?;
    }
    Ok((base, pages))
}

/// Flushes all dirty pages except page 1 to the WAL, and returns their numbers.
fn flush_dirty_pages(connection: &Connection, frames: &Frames) -> Result<Vec<u32>, PagesError> {
    if connection.is_busy() {
        // The cache flush would skip the pages that a running statement is using.
        return Err(io::Error::other("a statement of the transaction is still running").into());
    }
    connection.cache_flush()?;
    Ok(frames.uncommitted()?)
}

/// Makes a test change and checks that the WAL index lists it. If change tracking were broken, a
/// transaction that wrote pages would appear to have written none. It would then be reported as
/// committed although its changes were lost.
fn verify_change_tracking(connection: &Connection, frames: &Frames) -> Result<(), PagesError> {
    limit(connection, u32::MAX - 1)?;
    connection.execute_batch("CREATE TABLE little_raft_never_committed (x)")?;
    if flush_dirty_pages(connection, frames)?.is_empty() {
        let text = "cannot determine which pages have changed; nothing was committed, and this \
                 replica must be restarted";
        Err(io::Error::other(text).into())
    } else {
        Ok(())
    }
}
