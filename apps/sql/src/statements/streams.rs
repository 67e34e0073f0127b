//! Sessions that go on after an answer. HTTP has no connections, so a client names its session by a *baton*.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::time::interval;

use crate::failure::Failure;
use crate::files::turns::lock;
use crate::statements::session::Session;

/// A transaction that writes keeps others from it. So it may wait only this long for its client's next statement.
const TURN: Duration = Duration::from_secs(2);
/// Time after which a session ends whose client doesn't come back.
const PATIENCE: Duration = Duration::from_secs(10);
/// How often that is looked at.
const INTERVAL: Duration = Duration::from_millis(100);

/// The sessions that wait for their clients, by their batons.
pub struct Streams {
    count_max: usize,
    waiting: Mutex<HashMap<String, Waiting>>,
}

struct Waiting {
    session: Session,
    since: Instant,
}

impl Waiting {
    /// A session does not survive a repair, which waits for it to close its file.
    fn is_current(&self) -> bool {
        self.session.database.check_current().is_ok()
    }
}

impl Streams {
    /// Creates a place for at most `count_max` sessions, and half as many of one database.
    pub fn new(count_max: usize) -> Self {
        Self {
            count_max,
            waiting: Mutex::default(),
        }
    }

    /// Ends those in time that wait for too long.
    pub async fn watch(self: Arc<Self>) {
        let mut ticks = interval(INTERVAL);
        loop {
            ticks.tick().await;
            lock(&self.waiting).retain(|_, stream| {
                if stream.since.elapsed() > TURN && stream.session.writes() {
                    stream.session.give_up();
                }
                stream.since.elapsed() < PATIENCE && stream.is_current()
            });
        }
    }

    /// Returns how many wait.
    pub fn count(&self) -> usize {
        lock(&self.waiting).len()
    }

    /// Returns the session with this baton. Each counts once.
    ///
    /// # Errors
    /// If it has ended, or belongs to another replica or database.
    pub fn take(&self, baton: &str, database: u64) -> Result<Session, Failure> {
        let waiting = lock(&self.waiting).remove(baton);
        // The caller's token was checked for this database only.
        let waiting = waiting.filter(|stream| stream.session.database.id == database && stream.is_current());
        let waiting = waiting.ok_or_else(|| {
            let text = "the stream has ended, as its client was away for too long, too many were open, or another replica leads now; \
                        what it had not committed was taken back";
            Failure::new("STREAM_EXPIRED", text)
        })?;
        Ok(waiting.session)
    }

    /// Keeps a session, and returns its next baton. A session that is like a new one, or has no caller, is not kept.
    pub fn put(&self, mut session: Session) -> Option<String> {
        session.end_call();
        if session.has_caller_left() || session.is_like_new() {
            return None;
        }
        let baton = format!("{:032x}", rand::random::<u128>());
        let since = Instant::now();
        let mut waiting = lock(&self.waiting);
        // Without room, the session ends. Its client still gets a baton, or it would send the rest of its transaction to a new session.
        // One database never takes more places than it leaves to the others.
        let own = waiting
            .values()
            .filter(|stream| stream.session.database.id == session.database.id);
        if own.count() < self.count_max - waiting.len() {
            waiting.insert(baton.clone(), Waiting { session, since });
        }
        Some(baton)
    }
}
