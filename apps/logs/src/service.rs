//! One replica of the collector, and what its connections share.

use std::error::Error;
use std::sync::Arc;

use apps_group::{PATIENCE, ReplicaOptions};
use little_raft::error::{ProposeError, ReadError};
use little_raft::status::StatusWatch;
use little_raft::{Replica, Status};
use sha2::{Digest, Sha256};
use tokio::sync::{Semaphore, broadcast};
use tokio::task::spawn_blocking;

use crate::answer::Refused;
use crate::files::{FORMAT, Files};
use crate::line::{Batch, Line, Time};
use crate::logs::{Keep, Logs};
use crate::machine::{Machine, Push};
use crate::refusal::Refusal;

/// The number of requests that read lines at a time. Each may have a chunk in memory.
const READERS_MAX: usize = 4;

/// What all connections share.
pub struct Service {
    replica: Replica<Machine>,
    /// Tells of new lines.
    pub news: broadcast::Sender<Arc<[Line]>>,
    keep: Keep,
    readers: Arc<Semaphore>,
}

impl Service {
    /// Starts the replica.
    ///
    /// # Errors
    /// If it can't start.
    pub fn start(options: &ReplicaOptions, keep: Keep) -> Result<Arc<Self>, Box<dyn Error>> {
        let files = Files::open_real(options.data_dir.join("lines"))?;
        Self::with(Machine::new(files), keep, |machine| {
            options.start(FORMAT, machine)
        })
    }

    /// Shares the replica that `start` starts.
    ///
    /// # Errors
    /// If it can't start.
    pub fn with<E>(
        machine: Machine,
        keep: Keep,
        start: impl FnOnce(Machine) -> Result<Replica<Machine>, E>,
    ) -> Result<Arc<Self>, E> {
        let news = machine.news();
        let replica = start(machine)?;
        Ok(Arc::new(Self {
            replica,
            news,
            keep,
            readers: Arc::new(Semaphore::new(READERS_MAX)),
        }))
    }

    /// Returns what the replica knows of itself and the group.
    pub fn status(&self) -> Status {
        self.replica.status()
    }

    /// Returns a watch of the replica's status.
    pub fn watch_status(&self) -> StatusWatch {
        self.replica.watch_status()
    }

    /// The group's time.
    pub fn time(&self) -> Time {
        self.replica.time()
    }

    /// Removes from a batch what can't be taken. Returns nothing if all can.
    pub fn refuse(&self, batch: &mut Batch) -> Option<Refusal> {
        Refusal::of(batch, self.time(), self.keep.age)
    }

    /// Adds batches in their order. Ends when they can't be lost any more.
    ///
    /// # Errors
    /// If the outcome is not known. The same batches can then be sent again.
    pub async fn push(&self, batches: Vec<Batch>) -> Result<u64, ProposeError> {
        let push = Push {
            batches,
            keep: self.keep,
        };
        let proposed = self.replica.propose_once(push.to_bytes(), PATIENCE);
        Ok(proposed.await?.response)
    }

    /// Returns the lines that this replica has. The group may have more.
    ///
    /// # Errors
    /// If the replica has stopped.
    pub async fn own_logs(&self) -> Result<Logs, ReadError> {
        let logs = self.replica.read_stale(|it| it.logs.clone());
        Ok(logs.await?.value)
    }

    /// Returns all lines that were added before this call, on any replica.
    ///
    /// # Errors
    /// If the group doesn't answer.
    pub async fn logs(&self) -> Result<Logs, ReadError> {
        self.replica.read(|machine| machine.logs.clone()).await
    }

    /// Looks at all lines on a thread of its own, because there may be millions in files. Ends when `look` does.
    ///
    /// # Errors
    /// If the group doesn't answer, and those of `look`.
    pub async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Logs) -> Result<T, Refused> + Send + 'static,
    ) -> Result<T, Refused> {
        let turn = Arc::clone(&self.readers).acquire_owned().await;
        let turn = turn.map_err(Refused::unavailable)?;
        let logs = self.logs().await.map_err(Refused::unavailable)?;
        let looked = spawn_blocking(move || {
            // It lasts as long as this does, although the client may have gone.
            let _turn = turn;
            look(&logs)
        });
        looked.await.map_err(Refused::unavailable)?
    }
}

/// Names a content.
pub fn name(content: &[u8]) -> [u8; 16] {
    let hash = Sha256::digest(content);
    hash[..16].try_into().expect("a hash is longer")
}
