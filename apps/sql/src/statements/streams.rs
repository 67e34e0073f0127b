//! Sessions that persist between HTTP requests. A client identifies its session with a *baton*.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::time::interval;

use crate::codes;
use crate::failure::Failure;
use crate::statements::session::Session;

/// The default idle timeout for a write transaction. It is short because the transaction blocks
/// other writers.
pub const WRITE_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The idle timeout for a session without a write transaction.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between timeout checks.
const INTERVAL: Duration = Duration::from_millis(100);

/// The idle sessions, by baton.
pub struct Streams {
    max_count: usize,
    waiting: Mutex<HashMap<String, IdleStream>>,
}

struct IdleStream {
    session: Session,
    since: Instant,
}

impl IdleStream {
    /// Returns whether the session is still valid. A repair invalidates all sessions, and waits
    /// until the sessions have closed their files.
    fn is_current(&self) -> bool {
        self.session.database.check_current().is_ok()
    }
}

impl Streams {
    /// Creates a store for at most `max_count` sessions. A single database may use at most half of
    /// this capacity.
    pub fn new(max_count: usize) -> Self {
        Self {
            max_count,
            waiting: Mutex::default(),
        }
    }

    /// Enforces the idle timeouts. Never returns.
    pub async fn expire_periodically(self: Arc<Self>, write_timeout: Duration) {
        let mut ticks = interval(INTERVAL);
        loop {
            ticks.tick().await;
            self.expire(Instant::now(), write_timeout);
        }
    }

    /// Rolls back the write transactions and removes the sessions that have timed out at `now`.
    pub fn expire(&self, now: Instant, write_timeout: Duration) {
        self.waiting.lock().retain(|_, stream| {
            let idle = now.saturating_duration_since(stream.since);
            if idle > write_timeout && stream.session.writes() {
                stream.session.abort_transaction();
            }
            (idle < TIMEOUT || stream.session.writes()) && stream.is_current()
        });
    }

    /// Returns the number of idle sessions.
    pub fn count(&self) -> usize {
        self.waiting.lock().len()
    }

    /// Removes and returns the session for a baton. Each baton is valid once.
    ///
    /// # Errors
    /// Returns an error if the session has expired, or belongs to another replica or database.
    pub fn take(&self, baton: &str, database: u64) -> Result<Session, Failure> {
        let waiting = self.waiting.lock().remove(baton);
        // The caller's token was checked for this database only.
        let waiting =
            waiting.filter(|stream| stream.session.database.id == database && stream.is_current());
        let waiting = waiting.ok_or_else(|| {
            let text = "the stream has expired because it was idle for too long, too many streams \
                 were open, or the leader changed; uncommitted changes were rolled back";
            Failure::new(codes::STREAM_EXPIRED, text)
        })?;
        Ok(waiting.session)
    }

    /// Stores a session and returns its next baton. Returns `None` if the session has no state or
    /// its client has disconnected.
    pub fn put(&self, mut session: Session) -> Option<String> {
        session.end_request();
        if session.is_canceled() || session.is_pristine() {
            return None;
        }
        let baton = format!("{:032x}", rand::random::<u128>());
        let since = Instant::now();
        let mut waiting = self.waiting.lock();
        // If the store is full, the session is dropped. The client still receives a baton, because
        // a client without a baton would send the rest of its transaction to a new session. To
        // leave room for other databases, a database never uses more slots than remain free.
        let same_database = waiting
            .values()
            .filter(|stream| stream.session.database.id == session.database.id);
        if same_database.count() < self.max_count - waiting.len() {
            waiting.insert(baton.clone(), IdleStream { session, since });
        }
        Some(baton)
    }
}
