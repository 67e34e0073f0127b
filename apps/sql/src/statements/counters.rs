//! Keeps the replica's internal statements from affecting the results of `changes()` and
//! `last_insert_rowid()`.
//!
//! When the replica collects the pages of a transaction, full-text tables flush their pending
//! terms, and this flush overwrites both counters. SQLite has no API to restore the value of
//! `changes()`, so this module replaces that SQL function.
//!
//! A stream has no connection of its own between transactions. Both functions therefore fail if the
//! statement that they would describe may have run on another connection.

use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::Connection;

use crate::statements::ffi::{
    ChangeCounts, replace_changes_function, replace_last_insert_rowid_function,
    set_last_insert_rowid,
};

/// The error for `changes()` on a connection that has not run a statement that changes rows.
pub const NO_CHANGES: &str = "changes() requires an earlier INSERT, UPDATE or DELETE in the same \
    request or transaction; use the row count in that statement's response";
const NO_ROWID: &str = "last_insert_rowid() requires an earlier INSERT of a nonzero row ID in the \
    same request or transaction; use RETURNING, or the row ID in that statement's response";

/// The counters of one connection, as its client sees them.
#[derive(Clone, Default)]
pub struct Counters(Arc<Mutex<Option<Saved>>>);

#[derive(Clone, Copy)]
struct Saved {
    changes: i64,
    /// SQLite's change counts after the replica's internal statements ran. Once the current counts
    /// differ from these values, for example inside a trigger, SQLite's own result is correct
    /// again.
    overwritten_by: ChangeCounts,
}

impl Counters {
    /// Replaces both functions on a connection.
    ///
    /// # Errors
    /// Returns an error if SQLite cannot register the function.
    pub fn install(connection: &Connection) -> rusqlite::Result<Self> {
        let counters = Self::default();
        let shared = counters.clone();
        replace_changes_function(connection, move |counts| shared.changes(counts))?;
        replace_last_insert_rowid_function(connection, NO_ROWID)?;
        Ok(counters)
    }

    /// Runs the replica's own statements, and restores the counters afterwards.
    pub fn preserve<T>(&self, connection: &Connection, work: impl FnOnce() -> T) -> T {
        let changes = self.changes(ChangeCounts::of(connection));
        let rowid = connection.last_insert_rowid();
        let result = work();
        set_last_insert_rowid(connection, rowid);
        *self.0.lock() = Some(Saved {
            changes,
            overwritten_by: ChangeCounts::of(connection),
        });
        result
    }

    /// Discards the saved count after a client's `INSERT`, `UPDATE` or `DELETE`.
    pub fn reset(&self) {
        *self.0.lock() = None;
    }

    fn changes(&self, counts: ChangeCounts) -> i64 {
        let saved = self.0.lock().filter(|saved| saved.overwritten_by == counts);
        saved.map_or(counts.last, |saved| saved.changes)
    }
}
