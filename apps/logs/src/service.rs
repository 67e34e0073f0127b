//! One replica of the collector, and what its connections share.

use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use apps_group::{
    Archiving, DiskSpace, ReplicaOptions, Restorable, Started, patiently, unix_nanos,
};
use little_raft::Replica;
use little_raft::error::{ProposeError, ReadError, StartError, StorageError};
use little_raft::status::Status;
use sha2::{Digest, Sha256};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, oneshot};
use tokio::task::spawn_blocking;

use crate::answer::Refused;
use crate::body::BODY_BYTES_MAX;
use crate::files::{FORMAT, Files};
use crate::line::{Batch, Line, Time};
use crate::logs::{HasLeft, Keep, Logs};
use crate::machine::{Local, Machine, Push, Pushed};
use crate::memory::MemoryBudget;
use crate::refusal::Refusal;
use crate::tenant::Tenants;

/// The entries of the data directory in which earlier versions kept the state.
const OLD_FILES: &[&str] = &["lines"];
/// The number of requests that read lines at a time. Each may have a chunk in memory.
const READERS_MAX: usize = 4;
/// The number of small requests that are decoded at a time.
const DECODERS_MAX: usize = 16;
/// The time between two attempts to start, or to expire lines, while the disk is full.
const FULL_DISK_INTERVAL: Duration = Duration::from_secs(1);

/// What all connections share.
pub struct Service {
    /// The replica.
    pub replica: Replica<Machine>,
    /// Its archive.
    pub archiving: Archiving<Machine>,
    /// Decides whether there is space for new lines.
    pub disk: DiskSpace,
    /// Tells of new lines.
    pub news: broadcast::Sender<Arc<[Line]>>,
    /// The memory for messages that are under way.
    pub memory: MemoryBudget,
    keep: Keep,
    readers: Arc<Semaphore>,
    /// A permit for each byte that may be decoded at a time.
    decoders: Arc<Semaphore>,
}

impl Restorable for Machine {
    const GROUP: &str = FORMAT;

    fn create(dir: &Path) -> io::Result<Self> {
        Files::open_real(dir.to_owned()).map(Self::new)
    }
}

/// Opens the state in `dir`. Only corruption is reported as [`StorageError::Damaged`].
pub fn open(dir: &Path) -> Result<Machine, StorageError> {
    Machine::create(dir).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => StorageError::Damaged(error.to_string().into()),
        _ => error.into(),
    })
}

impl Service {
    /// Starts the replica.
    ///
    /// # Errors
    /// If it can't start.
    pub fn start(options: &ReplicaOptions, keep: Keep) -> Result<Arc<Self>, Box<dyn Error>> {
        let local = Local {
            disk: DiskSpace::monitor(&options.data_dir)?,
            ..Local::default()
        };
        let started = loop {
            let local = local.clone();
            let factory = move |dir: &Path| Ok(open(dir)?.with_local(local.clone()));
            match options.start_durable(Machine::GROUP, OLD_FILES, factory) {
                // A snapshot that was received before the restart must be restored first.
                Err(error) if error.downcast_ref().is_some_and(is_disk_full) => {
                    apps_group::log!("startup is waiting for disk space: {error}");
                    thread::sleep(FULL_DISK_INTERVAL);
                }
                started => break started?,
            }
        };
        let service = Self::new(started, local, keep);
        service.disk.attach(&service.replica);
        tokio::spawn(Arc::clone(&service).expire_while_full());
        Ok(service)
    }

    /// Applies retention while new lines are rejected, because it only runs as part of a push.
    async fn expire_while_full(self: Arc<Self>) {
        while self.replica.status().stopped.is_none() {
            tokio::time::sleep(FULL_DISK_INTERVAL).await;
            let has_expired = |logs: Logs| logs.expired(self.time(), self.keep).is_some();
            if self.disk.is_full() && self.own_logs().await.is_ok_and(has_expired) {
                // The next round repeats a failed attempt.
                let _ = self.push(self.command(vec![Batch::default()])).await;
            }
        }
    }

    /// Creates the service for a started replica, whose state machine shares `local`.
    pub fn new((replica, archiving): Started<Machine>, local: Local, keep: Keep) -> Arc<Self> {
        let Local { disk, news } = local;
        Arc::new(Self {
            replica,
            archiving,
            disk,
            news,
            memory: MemoryBudget::new(),
            keep,
            readers: Arc::new(Semaphore::new(READERS_MAX)),
            decoders: Arc::new(Semaphore::new(BODY_BYTES_MAX)),
        })
    }

    /// Returns what the replica knows of itself and the group.
    pub fn status(&self) -> Status {
        self.replica.status()
    }

    /// The group's time.
    pub fn time(&self) -> Time {
        unix_nanos(self.status().time)
    }

    /// Removes from a batch what can't be taken. Returns nothing if all can.
    pub fn refuse(&self, batch: &mut Batch) -> Option<Refusal> {
        Refusal::of(batch, self.time(), self.keep.age)
    }

    /// Decodes a body of this size on a thread of its own. Large ones take turns, since a body can grow a hundredfold meanwhile.
    ///
    /// # Errors
    /// Those of `decode`.
    pub async fn decode<T: Send + 'static>(
        &self,
        bytes: usize,
        decode: impl FnOnce() -> Result<T, Refused> + Send + 'static,
    ) -> Result<T, Refused> {
        let permits = bytes.clamp(BODY_BYTES_MAX / DECODERS_MAX, BODY_BYTES_MAX);
        let turn = Arc::clone(&self.decoders).acquire_many_owned(permits as u32);
        let turn = turn.await.map_err(Refused::unavailable)?;
        on_thread(turn, |_| decode()).await
    }

    /// Returns the command that adds batches in their order.
    pub fn command(&self, batches: Vec<Batch>) -> Vec<u8> {
        let keep = self.keep;
        Push { batches, keep }.to_bytes()
    }

    /// Proposes a [`command`](Self::command). Ends when its lines can't be lost any more.
    ///
    /// # Errors
    /// If the outcome is not known. The same command can then be sent again.
    pub async fn push(&self, command: Vec<u8>) -> Result<Pushed, ProposeError> {
        let proposed = self.replica.propose_with(command.into(), patiently());
        Ok(proposed.await?.response)
    }

    /// Returns the lines that this replica has. The group may have more.
    ///
    /// # Errors
    /// If the replica has stopped.
    pub async fn own_logs(&self) -> Result<Logs, ReadError> {
        let logs = self.replica.read_stale(|machine| machine.logs.clone());
        Ok(logs.await?.value)
    }

    /// Returns all lines that were added before this call, on any replica.
    ///
    /// # Errors
    /// If the group doesn't answer.
    async fn logs(&self) -> Result<Logs, ReadError> {
        self.replica.read(|machine| machine.logs.clone()).await
    }

    /// Looks at the lines of `tenants` on a thread of its own, because there may be millions in
    /// files. `look` should end when its caller has left.
    ///
    /// # Errors
    /// If the group doesn't answer, and those of `look`.
    pub async fn read<T: Send + 'static>(
        &self,
        tenants: Tenants,
        look: impl FnOnce(&Logs, HasLeft<'_>) -> Result<T, Refused> + Send + 'static,
    ) -> Result<T, Refused> {
        let turn = Arc::clone(&self.readers).acquire_owned().await;
        let turn = turn.map_err(Refused::unavailable)?;
        // A reader that waits has no lines yet. They would keep old files and old memory.
        let logs = self.logs().await.map_err(Refused::unavailable)?;
        on_thread(turn, move |has_left| {
            look(&logs.scoped(|labels| tenants.visible_labels(labels)), has_left)
        })
        .await
    }
}

/// Works on a thread of its own. The turn lasts as long as the work does, although the caller may have left.
async fn on_thread<T: Send + 'static>(
    turn: OwnedSemaphorePermit,
    work: impl FnOnce(HasLeft<'_>) -> Result<T, Refused> + Send + 'static,
) -> Result<T, Refused> {
    let (answer, answered) = oneshot::channel();
    spawn_blocking(move || {
        let _turn = turn;
        let result = work(&|| answer.is_closed());
        // This fails only if the caller has left.
        let _ = answer.send(result);
    });
    answered.await.map_err(Refused::unavailable)?
}

fn is_disk_full(error: &StartError) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error, StartError::Machine(it) if matches!(it.kind(), StorageFull | QuotaExceeded))
}

/// Names a content.
pub fn name(content: &[u8]) -> [u8; 16] {
    let hash = Sha256::digest(content);
    hash[..16].try_into().expect("a hash is longer")
}
