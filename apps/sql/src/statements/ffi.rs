//! Two functions of SQLite that `rusqlite` lacks.
#![allow(unsafe_code)]

use rusqlite::{Connection, ffi};

/// Returns whether a `COMMIT` would fail now, because a row is missing that another one refers to.
pub fn has_broken_foreign_keys(connection: &Connection) -> bool {
    let (mut broken, mut highest) = (0, 0);
    // SAFETY: the handle is open while the connection is borrowed, and no other thread has it. Both pointers are to live integers.
    let code = unsafe {
        let what = ffi::SQLITE_DBSTATUS_DEFERRED_FKS;
        ffi::sqlite3_db_status(connection.handle(), what, &mut broken, &mut highest, 0)
    };
    code != ffi::SQLITE_OK || broken != 0
}

/// Lets `last_insert_rowid()` be 0, as on a new connection.
pub fn forget_last_insert(connection: &Connection) {
    // SAFETY: the handle is open while the connection is borrowed, and no other thread has it.
    unsafe { ffi::sqlite3_set_last_insert_rowid(connection.handle(), 0) }
}
