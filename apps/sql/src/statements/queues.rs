//! The limits on the concurrent requests of one database.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::codes;
use crate::failure::Failure;
use crate::statements::pool::READERS;
use crate::statements::request_queue::RequestQueue;
use crate::statements::statistics::Statistics;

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
    pub writes: RequestQueue,
    /// One permit per concurrent reader.
    pub readers: Semaphore,
    responding: Semaphore,
    threads: Arc<Semaphore>,
    backups: Arc<Semaphore>,
    operator_backups: Arc<Semaphore>,
    /// A single permit, so that only one upload runs at a time.
    pub upload: Arc<Semaphore>,
    /// The statistics of the statements executed on this replica.
    pub statistics: Arc<Statistics>,
}

impl Default for ClientQueues {
    fn default() -> Self {
        Self {
            writes: RequestQueue::default(),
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
            Failure::new(codes::SQLITE_BUSY, text)
        })
    }
}
