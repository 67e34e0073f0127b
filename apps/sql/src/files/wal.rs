//! Limits the size of a database's SQLite write-ahead log (WAL).
//!
//! SQLite cannot reuse the WAL while a reader needs an old snapshot, so overlapping readers make
//! the WAL grow without limit. A replica cannot reject a committed change to keep the WAL small, so
//! it aborts the readers instead. If the WAL still cannot be truncated, the leader rejects further
//! writes.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use apps_common::LogThrottle;
use rusqlite::Connection;

use crate::files::directory::aux_path;
use crate::files::pages::{self, PAGE_BYTES, PagesError};

/// The number of frames at which the next writer checkpoints the WAL before it begins.
pub const WRITER_CHECKPOINT_FRAMES: u32 = 1_000;
/// The number of frames at which the state machine checkpoints the WAL. On the leader, a writer
/// normally does so first, because reads of all databases wait while the state machine syncs.
pub const AUTO_CHECKPOINT_FRAMES: u32 = 1_800;
/// The WAL may grow to this size or to the size of its database, whichever is larger.
const LIMIT_BYTES: u64 = 32 << 20;
/// [`shrink`] does not truncate a WAL up to this size. With SQLite's automatic checkpoints, a WAL
/// normally stays below this size.
const RETAINED_BYTES: u64 = 8 << 20;
/// Readers whose snapshot is younger than this are given time to finish.
const READER_GRACE: Duration = Duration::from_millis(50);
/// The maximum time that applying one change waits for readers to finish. A limit is needed because
/// SQLite cannot interrupt a running SQL function.
const TIMEOUT: Duration = Duration::from_millis(250);

static FAILURES: LogThrottle = LogThrottle::every(Duration::from_secs(60));

/// Copies the WAL to the main file as far as the readers allow, without waiting for them. Errors
/// are only logged, because a failed checkpoint leaves all changes in the WAL.
pub fn checkpoint(connection: &Connection) {
    if let Err(error) = connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |_| Ok(())) {
        let path = connection.path().unwrap_or_default();
        FAILURES.emit(format_args!("cannot checkpoint the WAL of {path}: {error}"));
    }
}

/// Truncates the WAL if it exceeds its limit. `abort_readers` must abort the readers whose snapshot
/// is older than the duration passed to it. If truncation fails, it is retried at the next change.
pub fn enforce_limit(database: &Path, page_count: u32, abort_readers: impl Fn(Duration)) {
    let start = Instant::now();
    // New readers cannot prolong this loop. Because no changes are applied while the loop runs, new
    // readers do not block a checkpoint. Readers that start after a complete checkpoint do not use
    // the WAL at all.
    truncate_above(database, limit(page_count), || {
        abort_readers(READER_GRACE);
        thread::sleep(Duration::from_millis(1));
        start.elapsed() < TIMEOUT
    });
}

/// Returns whether the WAL exceeds twice its limit.
///
/// # Errors
/// Returns an error if its size cannot be read.
pub fn is_overfull(database: &Path, page_count: u32) -> io::Result<bool> {
    Ok(size(database)? > 2 * limit(page_count))
}

/// Returns whether [`shrink`] has space to release.
pub fn can_shrink(database: &Path) -> bool {
    size(database).is_ok_and(|size| size > RETAINED_BYTES)
}

/// Releases the disk space of a WAL that has grown. No transaction may hold a snapshot during this
/// call. Truncation rewrites the WAL header, so SQLite would treat such a snapshot as outdated and
/// reject the transaction's writes.
pub fn shrink(database: &Path) {
    truncate_above(database, RETAINED_BYTES, || false);
}

fn limit(page_count: u32) -> u64 {
    LIMIT_BYTES.max(u64::from(page_count) * PAGE_BYTES as u64)
}

fn size(database: &Path) -> io::Result<u64> {
    Ok(fs::metadata(aux_path(database, "-wal"))?.len())
}

/// Errors are only logged, because a failed checkpoint leaves all changes in the WAL.
fn truncate_above(database: &Path, limit: u64, should_retry: impl Fn() -> bool) {
    let truncate = || -> Result<(), PagesError> {
        if size(database)? <= limit {
            return Ok(());
        }
        let connection = pages::open(database)?;
        connection.busy_timeout(Duration::ZERO)?;
        let checkpoint = "PRAGMA wal_checkpoint(TRUNCATE)";
        loop {
            let is_blocked: bool = connection.query_row(checkpoint, [], |row| row.get(0))?;
            if !is_blocked || !should_retry() {
                return Ok(());
            }
        }
    };
    if let Err(error) = truncate() {
        let path = database.display();
        FAILURES.emit(format_args!("cannot truncate the WAL of {path}: {error}"));
    }
}
