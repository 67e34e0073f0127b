//! One replica of the queue, and what its connections share.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use apps_group::{
    Archiving, DiskFull, DiskSpace, ReplicaOptions, Restorable, patiently, unix_nanos,
};
use little_raft::Replica;
use little_raft::error::{ProposeError, ReadError};
use thiserror::Error;
use tokio::sync::watch;

use crate::clients::Clients;
use crate::disk;
use crate::job::{Client, Time};
use crate::jobs::Jobs;
use crate::line::Line;
use crate::machine::{Command, Local, Machine, News};

/// What all connections share.
pub struct Service {
    /// The replica.
    pub replica: Replica<Machine>,
    /// Its archive.
    pub archiving: Archiving<Machine>,
    /// Decides whether there is space for new jobs.
    pub disk: DiskSpace,
    /// Tells when there may be jobs.
    pub news: watch::Receiver<News>,
    /// Who waits for a job.
    pub line: Line,
    /// Who is connected.
    pub clients: Clients,
    /// The requests so far, by their command.
    pub requests: Mutex<BTreeMap<&'static str, u64>>,
    /// The largest job, in bytes.
    pub job_bytes_max: usize,
    /// When this process began.
    pub begun: Instant,
}

/// The group couldn't be asked.
#[derive(Clone, Debug, Error)]
pub enum Failure {
    /// A change has no known outcome.
    #[error(transparent)]
    Change(#[from] ProposeError),
    /// There is no space for a new job.
    #[error(transparent)]
    DiskFull(#[from] DiskFull),
    /// A read failed.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl Failure {
    /// Returns the answer of the protocol.
    pub fn answer(&self) -> &'static str {
        match self {
            Self::DiskFull(_) | Self::Change(ProposeError::DiskFull) => "OUT_OF_MEMORY",
            _ => "INTERNAL_ERROR",
        }
    }
}

impl Service {
    /// Starts the replica, and what runs beside the connections.
    ///
    /// # Errors
    /// If the replica can't start.
    pub fn start(
        options: &ReplicaOptions,
        job_bytes_max: usize,
    ) -> Result<Arc<Self>, Box<dyn Error>> {
        let local = Local {
            disk: DiskSpace::monitor(&options.data_dir)?,
            ..Local::default()
        };
        let shared = local.clone();
        let (replica, archiving) = options.start(Machine::GROUP, |builder| {
            disk::set(builder, options).start(move || Machine::new(shared.clone()))
        })?;
        local.disk.attach(&replica);
        let first = Client {
            replica: options.id,
            connection: unix_nanos(replica.status().time),
        };
        let service = Arc::new(Self {
            replica,
            archiving,
            disk: local.disk,
            news: local.news.subscribe(),
            line: Line::default(),
            clients: Clients::new(first),
            requests: Mutex::default(),
            job_bytes_max,
            begun: Instant::now(),
        });
        tokio::spawn(Line::serve(Arc::clone(&service)));
        tokio::spawn(disk::give_back(Arc::clone(&service), local.peak_bytes));
        let started = Arc::clone(&service);
        tokio::spawn(async move {
            while started.propose(Command::Start { first }).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        Ok(service)
    }

    /// The time by which jobs are due.
    pub fn time(&self) -> Time {
        unix_nanos(self.replica.status().time)
    }

    /// Changes the jobs.
    ///
    /// # Errors
    /// If the outcome is not known.
    pub async fn propose(&self, command: Command) -> Result<Option<u64>, Failure> {
        Ok(apps_group::propose(&self.replica, command, patiently()).await?)
    }

    /// Looks at the newest jobs.
    ///
    /// # Errors
    /// If the group doesn't answer.
    pub async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Jobs) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        Ok(self.replica.read(|machine| look(&machine.jobs)).await?)
    }

    /// Counts a request.
    pub fn count(&self, command: &'static str) {
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        *requests.entry(command).or_default() += 1;
    }
}
