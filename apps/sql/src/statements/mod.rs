//! The statements of clients. They run in SQLite, and their changes become commands.
//!
//! A call that is a whole transaction goes to its database's [`writer`], which runs many of them in one transaction of SQLite. Any other
//! call gets a [`session`] of its own.

pub mod call;
pub mod change;
pub mod client;
mod counters;
#[cfg(test)]
mod counters_tests;
mod ffi;
pub mod hrana;
pub mod pool;
pub mod sandbox;
#[cfg(test)]
mod sandbox_tests;
pub mod session;
#[cfg(test)]
pub mod session_tests;
mod shared;
pub mod statistics;
pub mod streams;
pub mod value;
#[cfg(test)]
mod value_tests;
mod words;
pub mod writer;
#[cfg(test)]
mod writer_tests;

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::failure::Failure;

/// The number of quick reads of one database that run at a time. As many connections wait for them.
pub const READERS: usize = 2;

/// The most threads for the new sessions of one database. The rest are for other databases.
const THREADS: usize = 256;

/// The limit on concurrent backups of one database, separately for the operator and for other
/// clients. Each can need the database's size on disk.
const BACKUPS: usize = 4;

/// The queues and statistics that the clients of one database share.
pub struct Traffic {
    /// The calls that wait for the writer.
    pub writes: writer::Queue,
    /// A permit for each reader.
    pub readers: Semaphore,
    threads: Arc<Semaphore>,
    backups: Arc<Semaphore>,
    operator_backups: Arc<Semaphore>,
    /// The permit for the one upload that may run.
    pub upload: Arc<Semaphore>,
    /// The statements that have run here.
    pub statistics: Arc<statistics::Statistics>,
}

impl Default for Traffic {
    fn default() -> Self {
        Self {
            writes: writer::Queue::default(),
            readers: Semaphore::new(READERS),
            threads: Arc::new(Semaphore::new(THREADS)),
            backups: Arc::new(Semaphore::new(BACKUPS)),
            operator_backups: Arc::new(Semaphore::new(BACKUPS)),
            upload: Arc::new(Semaphore::new(1)),
            statistics: Arc::default(),
        }
    }
}

impl Traffic {
    /// Waits until this database may take one more thread. The thread keeps the permit.
    pub async fn wait_for_thread(&self) -> OwnedSemaphorePermit {
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        permit.expect("nobody closes it")
    }

    /// Returns a permit that the backup keeps until it ends.
    ///
    /// # Errors
    /// If too many backups of this database are running.
    pub fn start_backup(&self, is_operator: bool) -> Result<OwnedSemaphorePermit, Failure> {
        let backups = match is_operator {
            true => &self.operator_backups,
            false => &self.backups,
        };
        Arc::clone(backups).try_acquire_owned().map_err(|_| {
            let text = format!("{BACKUPS} backups of this database are running; try again later");
            Failure::new("SQLITE_BUSY", text)
        })
    }
}
