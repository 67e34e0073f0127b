//! Executes client statements in SQLite and turns their changes into commands.
//!
//! A request that contains a whole transaction is passed to its database's [`writer`], which
//! batches many requests into one SQLite transaction. Any other request runs in its own
//! [`session`].

mod alter_column;
#[cfg(test)]
mod alter_column_tests;
pub mod call;
pub mod change;
pub mod client;
mod counters;
#[cfg(test)]
mod counters_tests;
mod ffi;
#[cfg(test)]
mod functions_tests;
pub mod hrana;
mod keywords;
pub mod pool;
mod regexp;
pub mod replacement;
pub mod sandbox;
#[cfg(test)]
mod sandbox_tests;
mod script;
mod series;
pub mod session;
#[cfg(test)]
pub mod session_tests;
mod shared;
pub mod statistics;
pub mod streams;
mod tokens;
mod vacuum;
#[cfg(test)]
mod vacuum_tests;
pub mod value;
#[cfg(test)]
mod value_tests;
pub mod writer;
#[cfg(test)]
mod writer_tests;

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::failure::Failure;

/// The number of concurrent short reads per database, which is also the size of its connection
/// pool.
pub const READERS: usize = 2;

/// The maximum number of threads for new sessions of one database, so that other databases are not
/// starved of threads.
const THREADS: usize = 256;

/// The maximum number of concurrent backups of one database. Backups are limited because each one
/// may use as much disk space as the database itself. The operator's backups are counted separately
/// from those of other clients.
const BACKUPS: usize = 4;

/// The queues and statistics that the clients of one database share.
pub struct ClientQueues {
    /// The requests that are waiting for the writer.
    pub writes: writer::Queue,
    /// One permit per concurrent reader.
    pub readers: Semaphore,
    responding: Semaphore,
    threads: Arc<Semaphore>,
    backups: Arc<Semaphore>,
    operator_backups: Arc<Semaphore>,
    /// A single permit, so that only one upload runs at a time.
    pub upload: Arc<Semaphore>,
    /// The statistics of the statements executed on this replica.
    pub statistics: Arc<statistics::Statistics>,
}

impl Default for ClientQueues {
    fn default() -> Self {
        Self {
            writes: writer::Queue::default(),
            readers: Semaphore::new(READERS),
            responding: Semaphore::new(1),
            threads: Arc::new(Semaphore::new(THREADS)),
            backups: Arc::new(Semaphore::new(BACKUPS)),
            operator_backups: Arc::new(Semaphore::new(BACKUPS)),
            upload: Arc::new(Semaphore::new(1)),
            statistics: Arc::default(),
        }
    }
}

impl ClientQueues {
    /// Waits until this database may use another thread. The thread must hold the permit.
    pub async fn wait_for_thread(&self) -> OwnedSemaphorePermit {
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        permit.expect("semaphore should never be closed")
    }

    /// Lets the runtime's other tasks run between two responses of this database's writer.
    ///
    /// A group commit completes many requests at once. Without pacing, their responses and the
    /// clients' next requests would fill the run queue, and delay the requests of other databases.
    pub async fn pace_response(&self) {
        let _permit = self.responding.acquire().await;
        tokio::task::yield_now().await;
    }

    /// Returns a permit that the backup keeps until it ends.
    ///
    /// # Errors
    /// Returns an error if too many backups of this database are running.
    pub fn start_backup(&self, is_operator: bool) -> Result<OwnedSemaphorePermit, Failure> {
        let backups = if is_operator {
            &self.operator_backups
        } else {
            &self.backups
        };
        Arc::clone(backups).try_acquire_owned().map_err(|_| {
            let text = format!(
                "too many concurrent backups of this database (limit: {BACKUPS}); retry later"
            );
            Failure::new("SQLITE_BUSY", text)
        })
    }
}
