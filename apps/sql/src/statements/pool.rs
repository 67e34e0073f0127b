//! A pool of idle connections with their prepared statements.

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rusqlite::Connection;

use crate::statements::client::{Client, HookState, end_snapshot, has_snapshot, set_read_only};
use crate::statements::temp_files::TempBudget;

/// The number of concurrent short reads per database, which is also the size of its connection
/// pool.
pub const READERS: usize = 2;
/// The maximum age at which a connection is reused. Older connections are replaced, so that the
/// results of `ANALYZE` take effect.
const AGE_MAX: Duration = Duration::from_secs(60);

/// The idle connections of one database.
#[derive(Default)]
pub struct Pool {
    /// Connections for reading. They have never been used to write, so `changes()` and similar
    /// functions reveal nothing about other clients.
    readers: Mutex<Vec<Client>>,
    writer: Mutex<Vec<Client>>,
    /// Every connection that can hold a read snapshot, whether it is idle or in use.
    all_readers: Mutex<Vec<WeakClient>>,
    /// The size of the temporary files of all connections.
    temp_bytes: Arc<AtomicU64>,
}

type WeakClient = (Weak<Mutex<Connection>>, Weak<HookState>);

/// The role of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A session's connection, which is read-only until writes are enabled.
    Reader,
    /// The connection of the database's writer.
    Writer,
}

impl Pool {
    /// Returns an idle connection whose schema is at `version`, or opens a new one.
    ///
    /// # Errors
    /// Returns an error if a SQLite operation fails.
    pub fn take(&self, path: &Path, version: u64, role: Role) -> rusqlite::Result<Client> {
        let is_reusable =
            |client: &Client| client.hooks.is_unmodified_at(version) && client.age() < AGE_MAX;
        let idle = self.idle(role).lock().pop();
        if let Some(client) = idle.filter(is_reusable) {
            return Ok(client);
        }
        let client = Client::open(path, version, TempBudget::new(path, &self.temp_bytes))?;
        set_read_only(&client.connection.lock(), role == Role::Reader)?;
        if role == Role::Reader {
            let mut all = self.all_readers.lock();
            all.retain(|(connection, _)| connection.strong_count() > 0);
            let hooks = Arc::downgrade(&client.hooks);
            all.push((Arc::downgrade(&client.connection), hooks));
        }
        Ok(client)
    }

    /// Aborts the statements and transactions whose snapshot is older than `age`. This method does
    /// not wait for a connection that is in use, because the connection's session may be waiting
    /// for the caller.
    pub fn abort_readers(&self, age: Duration) {
        let all = self.all_readers.lock().clone();
        for (connection, hooks) in all {
            if hooks
                .upgrade()
                .is_some_and(|hooks| hooks.abort_if_older(age))
                && let Some(connection) = connection.upgrade()
                && let Some(connection) = connection.try_lock()
            {
                end_snapshot(&connection);
            }
        }
    }

    /// Runs `work` unless a session holds a snapshot or is running a statement. No session can take
    /// a snapshot until `work` returns.
    pub fn if_no_snapshots(&self, work: impl FnOnce()) {
        let all = self.all_readers.lock();
        let connections: Vec<_> = all.iter().filter_map(|(weak, _)| weak.upgrade()).collect();
        let idle = connections
            .iter()
            .map(|connection| connection.try_lock().filter(|guard| !has_snapshot(guard)));
        if let Some(_guards) = idle.collect::<Option<Vec<_>>>() {
            work();
        }
    }

    /// Returns a connection to the pool, unless it has an open transaction or a snapshot, or the
    /// pool is full.
    pub fn put(&self, client: Client, role: Role) {
        let connection = client.connection.lock();
        let is_idle = connection.is_autocommit() && !has_snapshot(&connection);
        drop(connection);
        let mut idle = self.idle(role).lock();
        if is_idle && idle.len() < READERS {
            idle.push(client);
        }
    }

    fn idle(&self, role: Role) -> &Mutex<Vec<Client>> {
        match role {
            Role::Reader => &self.readers,
            Role::Writer => &self.writer,
        }
    }
}
