//! Those who want to write. SQLite allows one at a time, and so does this replica.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::thread;
use std::time::Duration;

use rusqlite::{Connection, ErrorCode, InterruptHandle};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::failure::Failure;

/// The longest time to wait for a turn.
const PATIENCE: Duration = Duration::from_secs(10);

/// The line of those who wait, and the transaction that writes.
pub struct Turns {
    line: Arc<Semaphore>,
    writer: Mutex<Option<Writer>>,
}

struct Writer {
    connection: Arc<Mutex<Connection>>,
    /// Ends a statement that runs there.
    interrupt: InterruptHandle,
}

/// A turn to write. It ends when this is dropped.
pub struct Turn {
    turns: Arc<Turns>,
    _permit: OwnedSemaphorePermit,
}

impl Default for Turns {
    fn default() -> Self {
        Self {
            line: Arc::new(Semaphore::new(1)),
            writer: Mutex::default(),
        }
    }
}

impl Turns {
    /// Waits for a turn. The first to come is the first to write.
    ///
    /// # Errors
    /// If others write for too long.
    pub async fn wait(self: Arc<Self>) -> Result<Turn, Failure> {
        let permit = timeout(PATIENCE, Arc::clone(&self.line).acquire_owned()).await;
        let permit = permit.map_err(|_| Failure::busy("others have been writing for too long"))?;
        Ok(Turn {
            turns: self,
            _permit: permit.expect("nobody closes the line"),
        })
    }

    /// Begins a transaction of the replica itself. It never waits for a client: one that writes is taken back.
    ///
    /// # Errors
    /// Those of SQLite.
    pub fn take_over(&self, connection: &Connection) -> rusqlite::Result<()> {
        loop {
            // Its lock is free again while the replica waits for the writer, who needs it to end.
            let writer = lock(&self.writer).take();
            if let Some(writer) = writer {
                writer.roll_back();
            }
            match connection.execute_batch("BEGIN IMMEDIATE") {
                // A client has begun, and will be found in a moment.
                Err(error) if error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy) => {
                    thread::sleep(Duration::from_millis(1));
                }
                begun => return begun,
            }
        }
    }
}

impl Turn {
    /// Tells who writes.
    pub fn begins(&self, connection: &Arc<Mutex<Connection>>, interrupt: InterruptHandle) {
        *lock(&self.turns.writer) = Some(Writer {
            connection: Arc::clone(connection),
            interrupt,
        });
    }

    /// The transaction has ended. Returns whether its changes may be proposed: if not, the replica changes the database itself, and waits
    /// for the connection.
    pub fn end_writing(&self) -> bool {
        lock(&self.turns.writer).take().is_some()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.end_writing();
    }
}

impl Writer {
    fn roll_back(self) {
        let connection = loop {
            match self.connection.try_lock() {
                Ok(connection) => break connection,
                Err(TryLockError::Poisoned(connection)) => break connection.into_inner(),
                // A statement runs, or is about to.
                Err(TryLockError::WouldBlock) => self.interrupt.interrupt(),
            }
            thread::sleep(Duration::from_millis(1));
        };
        if !connection.is_autocommit() {
            // SQLite has perhaps done it already.
            let _ = connection.execute_batch("ROLLBACK");
        }
    }
}

/// Locks also what was locked when a thread panicked.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
