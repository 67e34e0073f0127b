//! Keeps the replica's internal statements from affecting the results of `changes()` and
//! `last_insert_rowid()`.
//!
//! When the replica collects the pages of a transaction, full-text tables flush their pending
//! terms, and this flush overwrites both counters. SQLite has no API to restore the value of
//! `changes()`, so this module replaces that SQL function.

use std::sync::{Arc, Mutex};

use rusqlite::Connection;

use crate::statements::ffi::{ChangeCounts, replace_changes_function, set_last_insert_rowid};
use crate::sync::lock;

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
    /// Replaces `changes()` on a connection.
    ///
    /// # Errors
    /// Returns an error if SQLite cannot register the function.
    pub fn install(connection: &Connection) -> rusqlite::Result<Self> {
        let counters = Self::default();
        let shared = counters.clone();
        replace_changes_function(connection, move |counts| shared.changes(counts))?;
        Ok(counters)
    }

    /// Runs the replica's own statements, and restores the counters afterwards.
    pub fn preserve<T>(&self, connection: &Connection, work: impl FnOnce() -> T) -> T {
        let changes = self.changes(ChangeCounts::of(connection));
        let rowid = connection.last_insert_rowid();
        let result = work();
        set_last_insert_rowid(connection, rowid);
        *lock(&self.0) = Some(Saved {
            changes,
            overwritten_by: ChangeCounts::of(connection),
        });
        result
    }

    /// Discards the saved count after a client's `INSERT`, `UPDATE` or `DELETE`.
    pub fn reset(&self) {
        *lock(&self.0) = None;
    }

    fn changes(&self, counts: ChangeCounts) -> i64 {
        let saved = lock(&self.0).filter(|saved| saved.overwritten_by == counts);
        saved.map_or(counts.last, |saved| saved.changes)
    }
}
