//! The write queue of a database. Like SQLite, a replica allows one writer at a time.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rusqlite::{Connection, ErrorCode, InterruptHandle};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::failure::Failure;

/// The maximum time to wait for a write permit.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The queue of waiting writers, and the current write transaction.
pub struct WriteQueue {
    semaphore: Arc<Semaphore>,
    writer: Mutex<Option<Writer>>,
}

struct Writer {
    connection: Arc<Mutex<Connection>>,
    /// Interrupts a statement that is running on the connection.
    interrupt: InterruptHandle,
}

/// The exclusive right to write, which is released on drop.
pub struct WritePermit {
    write_queue: Arc<WriteQueue>,
    _permit: OwnedSemaphorePermit,
}

impl Default for WriteQueue {
    fn default() -> Self {
        Self {
            semaphore: Arc::new(Semaphore::new(1)),
            writer: Mutex::default(),
        }
    }
}

impl WriteQueue {
    /// Waits for a write permit. Permits are granted in FIFO order.
    ///
    /// # Errors
    /// Returns an error if the wait times out.
    pub async fn wait(self: Arc<Self>) -> Result<WritePermit, Failure> {
        let permit = timeout(TIMEOUT, Arc::clone(&self.semaphore).acquire_owned()).await;
        let permit = permit.map_err(|_| Failure::busy("timed out waiting for other writers"))?;
        Ok(WritePermit {
            write_queue: self,
            _permit: permit.expect("semaphore should never be closed"),
        })
    }

    /// Begins a write transaction for the state machine. If a client has an open write transaction,
    /// the client's transaction is rolled back instead of being waited for.
    ///
    /// # Errors
    /// Returns an error if a SQLite operation fails.
    pub fn begin_preempting(&self, connection: &Connection) -> rusqlite::Result<()> {
        loop {
            // Release the lock before waiting for the writer, because the writer needs this lock in
            // order to finish.
            let writer = self.writer.lock().take();
            if let Some(writer) = writer {
                writer.roll_back();
            }
            match connection.execute_batch("BEGIN IMMEDIATE") {
                // The database is locked by a client that has just begun a transaction but has not
                // registered it yet.
                Err(error) if error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy) => {
                    thread::sleep(Duration::from_millis(1));
                }
                result => return result,
            }
        }
    }
}

impl WritePermit {
    /// Registers the connection that is writing.
    pub fn begin_writing(&self, connection: &Arc<Mutex<Connection>>, interrupt: InterruptHandle) {
        *self.write_queue.writer.lock() = Some(Writer {
            connection: Arc::clone(connection),
            interrupt,
        });
    }

    /// Unregisters the writer. Returns `true` if the writer's changes may be proposed, and `false`
    /// if the state machine has preempted the writer and is waiting to lock its connection.
    pub fn end_writing(&self) -> bool {
        self.write_queue.writer.lock().take().is_some()
    }
}

impl Drop for WritePermit {
    fn drop(&mut self) {
        self.end_writing();
    }
}

impl Writer {
    fn roll_back(self) {
        let connection = loop {
            if let Some(connection) = self.connection.try_lock() {
                break connection;
            }
            // A statement is running, or is about to.
            self.interrupt.interrupt();
            thread::sleep(Duration::from_millis(1));
        };
        if !connection.is_autocommit() {
            // SQLite may have rolled back already.
            let _ = connection.execute_batch("ROLLBACK");
        }
    }
}
