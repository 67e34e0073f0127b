//! Statement statistics for one database on this replica, since startup.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use serde::Serialize;

use crate::sync::lock;

/// The number of slow statements to keep, and the maximum length of the SQL text kept for each
/// statement.
const SLOWEST: (usize, usize) = (5, 300);

/// Counts statements and keeps the slowest ones.
#[derive(Default)]
pub struct Statistics {
    count: AtomicU64,
    slowest: Mutex<Vec<SlowStatement>>,
}

/// The slowest execution of a statement.
#[derive(Clone, Serialize)]
pub struct SlowStatement {
    /// The beginning of the SQL. Bound values are never stored.
    pub sql: String,
    /// The execution time in SQLite, excluding the commit.
    pub seconds: f64,
}

impl Statistics {
    /// Runs a statement and records its duration.
    pub fn measure<T>(&self, sql: &str, run: impl FnOnce() -> T) -> T {
        let started_at = Instant::now();
        let result = run();
        self.count.fetch_add(1, Ordering::Relaxed);
        let sql = &sql[..sql.floor_char_boundary(SLOWEST.1)];
        self.note(sql, started_at.elapsed().as_secs_f64());
        result
    }

    fn note(&self, sql: &str, seconds: f64) {
        let mut slowest = lock(&self.slowest);
        let place = slowest.partition_point(|slow| slow.seconds >= seconds);
        if place < SLOWEST.0 && slowest[..place].iter().all(|slow| slow.sql != sql) {
            slowest.retain(|slow| slow.sql != sql);
            let sql = sql.to_owned();
            slowest.insert(place, SlowStatement { sql, seconds });
            slowest.truncate(SLOWEST.0);
        }
    }

    /// Returns the number of executed statements.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the slowest statements, in descending order of duration.
    pub fn slowest(&self) -> Vec<SlowStatement> {
        lock(&self.slowest).clone()
    }
}
