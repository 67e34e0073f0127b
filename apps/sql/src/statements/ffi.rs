//! SQLite functions that `rusqlite` does not expose.
#![allow(unsafe_code)]

use std::sync::atomic::{AtomicPtr, Ordering};

use rusqlite::functions::FunctionFlags;
use rusqlite::{Connection, ffi};

/// Returns whether a `COMMIT` would fail now because of a deferred foreign key violation.
pub fn has_foreign_key_violations(connection: &Connection) -> bool {
    let mut violations = 0;
    let mut highest = 0;
    // SAFETY: the handle is open while the connection is borrowed, and no other thread uses it.
    // Both pointers point to live integers.
    let code = unsafe {
        let counter = ffi::SQLITE_DBSTATUS_DEFERRED_FKS;
        ffi::sqlite3_db_status(
            connection.handle(),
            counter,
            &mut violations,
            &mut highest,
            0,
        )
    };
    code != ffi::SQLITE_OK || violations != 0
}

/// Returns the size of the page cache, which includes the changes of the open transaction.
pub fn cache_bytes(connection: &Connection) -> i32 {
    let mut bytes = 0;
    let mut highest = 0;
    // SAFETY: as in `has_foreign_key_violations`.
    unsafe {
        let counter = ffi::SQLITE_DBSTATUS_CACHE_USED;
        ffi::sqlite3_db_status(connection.handle(), counter, &mut bytes, &mut highest, 0);
    }
    // The count wraps at 2 GiB.
    bytes.max(0)
}

/// Sets the value of `last_insert_rowid()`.
pub fn set_last_insert_rowid(connection: &Connection, rowid: i64) {
    // SAFETY: the handle is open while the connection is borrowed, and no other thread uses it.
    unsafe { ffi::sqlite3_set_last_insert_rowid(connection.handle(), rowid) }
}

/// SQLite's counts of the rows that a connection has changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ChangeCounts {
    /// The rows that the last statement changed.
    pub last: i64,
    total: i64,
}

impl ChangeCounts {
    /// Returns the current counts.
    pub fn of(connection: &Connection) -> Self {
        Self {
            last: connection.changes() as i64,
            total: connection.total_changes() as i64,
        }
    }
}

/// Makes the SQL function `last_insert_rowid()` fail with `message` instead of returning 0.
///
/// # Errors
/// Returns an error if SQLite cannot register the function.
pub fn replace_last_insert_rowid_function(
    connection: &Connection,
    message: &'static str,
) -> rusqlite::Result<()> {
    // SAFETY: only the function below uses the handle.
    let handle = AtomicPtr::new(unsafe { connection.handle() });
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    connection.create_scalar_function("last_insert_rowid", 0, flags, move |_| {
        // SAFETY: as in `replace_changes_function`.
        match unsafe { ffi::sqlite3_last_insert_rowid(handle.load(Ordering::Relaxed)) } {
            0 => Err(rusqlite::Error::UserFunctionError(message.into())),
            rowid => Ok(rowid),
        }
    })
}

/// Makes the SQL function `changes()` return the result of `changes`.
///
/// # Errors
/// Returns an error if SQLite cannot register the function.
pub fn replace_changes_function(
    connection: &Connection,
    changes: impl Fn(ChangeCounts) -> i64 + Send + 'static,
) -> rusqlite::Result<()> {
    // SAFETY: only the function below uses the handle.
    let handle = AtomicPtr::new(unsafe { connection.handle() });
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    connection.create_scalar_function("changes", 0, flags, move |_| {
        let handle = handle.load(Ordering::Relaxed);
        // SAFETY: SQLite calls this function only from a statement of the same connection, so the
        // handle is open and no other thread uses it.
        let counts = unsafe {
            ChangeCounts {
                last: ffi::sqlite3_changes64(handle),
                total: ffi::sqlite3_total_changes64(handle),
            }
        };
        Ok(changes(counts))
    })
}
