//! A replica of the queue and the state that its connections share.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apps_common::{
    ArchiveHandle, DiskFull, DiskSpace, Isolated, Metrics, ReplicaOptions, Restorable,
    propose_options, unix_nanos,
};
use littleraft::Replica;
use littleraft::error::{ProposeError, ReadError, Unavailable};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::watch;

use crate::clients::Clients;
use crate::job::{Client, Time};
use crate::jobs::Jobs;
use crate::machine::{Availability, Command, LocalState, Machine};
use crate::wait_queue::WaitQueue;
use crate::{abandoned, disk};

/// The delay before a command that releases jobs is proposed again.
const BACKOFF: Duration = Duration::from_millis(500);

/// The state that all connections share.
pub struct Service {
    /// The replica.
    pub replica: Replica<Machine>,
    /// The replica's archive.
    pub archiving: ArchiveHandle<Machine>,
    /// The Prometheus metrics.
    pub metrics: Arc<Metrics>,
    /// Decides whether there is space for new jobs.
    pub disk: DiskSpace,
    /// Signals that jobs may be available.
    pub availability: watch::Receiver<Availability>,
    /// The clients that are waiting for a job.
    pub wait_queue: WaitQueue,
    /// The connected clients.
    pub clients: Clients,
    /// The request counts by command.
    pub requests: Mutex<BTreeMap<&'static str, u64>>,
    /// The maximum job size in bytes.
    pub max_job_bytes: usize,
    /// The start time of this process.
    pub started_at: Instant,
}

/// The reason why a valid request failed.
#[derive(Clone, Debug, Error)]
pub enum Failure {
    /// A proposal failed, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// There is no space for a new job.
    #[error(transparent)]
    DiskFull(#[from] DiskFull),
    /// A read failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The replica lost its cluster while the client was waiting for a job.
    #[error(transparent)]
    Isolated(#[from] Isolated),
}

impl Failure {
    /// Returns the protocol's error response.
    pub fn response(&self) -> &'static str {
        match self {
            Self::DiskFull(_) | Self::Propose(ProposeError::Unavailable(Unavailable::DiskFull)) => {
                "OUT_OF_MEMORY"
            }
            _ => "INTERNAL_ERROR",
        }
    }

    /// Returns whether the request was rejected because of overload or a full disk. It then had no
    /// effect, and the client has no reason to fail over.
    pub fn is_backpressure(&self) -> bool {
        use Unavailable::{Busy, DiskFull};
        matches!(
            self,
            Self::DiskFull(_)
                | Self::Propose(ProposeError::Unavailable(Busy | DiskFull))
                | Self::Read(ReadError::Unavailable(Busy))
        )
    }
}

impl Service {
    /// Starts the replica and its background tasks.
    ///
    /// # Errors
    /// Returns an error if the replica cannot start.
    pub fn start(
        options: &ReplicaOptions,
        max_job_bytes: usize,
    ) -> Result<Arc<Self>, Box<dyn Error>> {
        let local = LocalState {
            disk: DiskSpace::monitor(&options.data_dir)?,
            ..LocalState::default()
        };
        let shared = local.clone();
        let (replica, archiving, metrics) =
            options.start(Machine::CLUSTER_NAME, disk::config(), |builder| {
                builder.start(move || Machine::new(shared.clone()))
            })?;
        local.disk.attach(&replica);
        let first = Client {
            replica: options.id,
            connection: unix_nanos(replica.status().time),
        };
        let service = Arc::new(Self {
            replica,
            archiving,
            metrics,
            disk: local.disk,
            availability: local.availability.subscribe(),
            wait_queue: WaitQueue::default(),
            clients: Clients::new(first),
            requests: Mutex::default(),
            max_job_bytes,
            started_at: Instant::now(),
        });
        tokio::spawn(WaitQueue::serve(Arc::clone(&service)));
        tokio::spawn(disk::reclaim_space(Arc::clone(&service), local.peak_bytes));
        tokio::spawn(abandoned::release(service.replica.clone()));
        tokio::spawn(Arc::clone(&service).propose_until_applied(Command::Start { first }));
        Ok(service)
    }

    /// Returns the cluster time, which determines when jobs are due.
    pub fn time(&self) -> Time {
        unix_nanos(self.replica.status().time)
    }

    /// Proposes a command and returns its response.
    ///
    /// # Errors
    /// Returns an error if the proposal fails or its outcome is unknown.
    pub async fn propose(&self, command: Command) -> Result<Option<u64>, Failure> {
        Ok(apps_common::propose(&self.replica, command, propose_options()).await?)
    }

    /// Proposes an idempotent command until it is applied.
    pub async fn propose_until_applied(self: Arc<Self>, command: Command) {
        while self.propose(command.clone()).await.is_err() {
            tokio::time::sleep(BACKOFF).await;
        }
    }

    /// Performs a linearizable read of the jobs.
    ///
    /// # Errors
    /// Returns an error if the cluster is unavailable.
    pub async fn read<T: Send + 'static>(
        &self,
        inspect: impl FnOnce(&Jobs) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        Ok(self.replica.read(|machine| inspect(&machine.jobs)).await?)
    }

    /// Counts a request.
    pub fn count(&self, command: &'static str) {
        let mut requests = self.requests.lock();
        *requests.entry(command).or_default() += 1;
    }
}
