//! A replica of the log store and the state that its connections share.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};
use std::{io, thread};

use apps_common::{
    ArchiveHandle, DiskSpace, Isolated, Metrics, Recoverable, Recovery, ReplicaOptions, Restorable,
    Started, propose_options, unix_nanos, until_isolated,
};
use axum::Router;
use axum::http::StatusCode;
use littleraft::Replica;
use littleraft::error::{ProposeError, ReadError, StartError};
use littleraft::membership::{Member, Role};
use littleraft::request::WeakReplica;
use littleraft::status::Status;
use tokio::sync::{Semaphore, broadcast, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::body::BODY_BYTES_MAX;
use crate::error::HttpError;
use crate::files::{ChunkStore, FORMAT};
use crate::line::{Batch, Line, Time};
use crate::logs::{DateReport, IsCanceled, Logs, Policy, PolicyChange};
use crate::machine::{Command, LocalState, Machine, PushResult};
use crate::memory::MemoryBudget;
use crate::permits::Permits;
use crate::rejection::Rejections;
use crate::tenant::Tenants;

/// The maximum number of concurrent queries, each of which may hold a chunk in memory.
const READERS_MAX: usize = 4;
/// The maximum duration of a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of open tails, each of which may hold large regular expressions.
const TAILS_MAX: usize = 256;
/// The maximum number of open tails of one tenant.
const TENANT_TAILS_MAX: usize = 32;
/// The number of threads that run the pipelines of tails.
const TAIL_THREADS: usize = 2;
/// The maximum number of small requests that are decoded concurrently.
const DECODERS_MAX: usize = 16;
/// The interval at which startup is retried while the disk is full.
const FULL_DISK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which reading or setting the initial policy is retried.
const POLICY_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a replica checks whether it needs to report its date.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the host's date.
pub type Clock = Box<dyn Fn() -> Time + Send + Sync>;

/// The state that all connections share.
pub struct Service {
    /// The replica.
    pub replica: Replica<Machine>,
    /// The replica's archive.
    pub archiving: ArchiveHandle<Machine>,
    /// The Prometheus metrics.
    pub metrics: Arc<Metrics>,
    /// Decides whether there is space for new lines.
    pub disk: DiskSpace,
    /// Publishes new lines.
    pub new_lines: broadcast::Sender<Arc<[Line]>>,
    /// The memory budget for in-flight messages.
    pub memory: MemoryBudget,
    /// One permit for each open tail.
    pub tails: Permits,
    /// One permit for each thread that runs the pipeline of a tail.
    pub tail_threads: Permits,
    clock: Clock,
    /// The policy that this replica's flags describe.
    initial: Policy,
    policy: watch::Receiver<Option<Policy>>,
    /// Whether this process has passed a read barrier, so that `policy` is not from an earlier run.
    has_caught_up: AtomicBool,
    readers: Permits,
    /// One permit for each byte that may be decoded concurrently.
    decoders: Arc<Semaphore>,
}

impl Restorable for Machine {
    const CLUSTER_NAME: &str = FORMAT;

    fn create(dir: &Path) -> io::Result<Self> {
        ChunkStore::open_real(dir.to_owned()).map(Self::new)
    }

    fn admin_routes(replica: WeakReplica<Self>) -> Router {
        crate::policy::routes(replica)
    }
}

impl Recoverable for Machine {
    fn add_state(recovery: Recovery, dir: &Path, _: u64) -> io::Result<Recovery> {
        Ok(recovery.machine(&Self::create(dir)?))
    }
}

impl Service {
    /// Starts the replica.
    ///
    /// # Errors
    /// Returns an error if the replica cannot start.
    pub fn start(
        options: &ReplicaOptions,
        flags: PolicyChange,
    ) -> Result<Arc<Self>, Box<dyn Error>> {
        let local = LocalState {
            disk: DiskSpace::monitor(&options.data_dir)?,
            ..LocalState::default()
        };
        let started = loop {
            let local = local.clone();
            let factory = move |dir: &Path| Ok(Machine::create(dir)?.with_local(local.clone()));
            match options.start_durable(Machine::CLUSTER_NAME, factory) {
                // Startup needs disk space to restore a snapshot that was received before the
                // restart.
                Err(error) if error.downcast_ref().is_some_and(is_disk_full) => {
                    apps_common::log!("startup is waiting for disk space: {error}");
                    thread::sleep(FULL_DISK_INTERVAL);
                }
                started => break started?,
            }
        };
        let clock = Box::new(|| unix_nanos(SystemTime::now()));
        let service = Self::new(started, local, Policy::default().with(flags), clock);
        tokio::spawn(Arc::clone(&service).initialize_policy(flags));
        service.disk.attach(&service.replica);
        tokio::spawn(Arc::clone(&service).report_dates());
        Ok(service)
    }

    /// Sets the policy of a new cluster, or warns if the cluster's policy differs from `flags`.
    async fn initialize_policy(self: Arc<Self>, flags: PolicyChange) {
        while self.replica.status().stopped.is_none() {
            match self.read_or_set_policy().await {
                Some(policy) if policy.with(flags) == policy => return,
                Some(policy) => {
                    return apps_common::log!(
                        "warning: the cluster's retention and authentication policy is `{policy}`, \
                         which differs from this replica's flags; change it with \
                         `little-raft-logs policy`"
                    );
                }
                None => tokio::time::sleep(POLICY_RETRY_INTERVAL).await,
            }
        }
    }

    /// Returns the cluster's policy, and first proposes this replica's if there is none. Returns
    /// `None` if the cluster is unavailable.
    async fn read_or_set_policy(&self) -> Option<Policy> {
        self.catch_up().await.ok()?;
        let policy = *self.policy.borrow();
        if policy.is_some() {
            return policy;
        }
        let result = self.push(self.command(Vec::new())).await.ok()?;
        Some(result.policy)
    }

    /// Waits until the local policy is current. This needs a read barrier only on the first call,
    /// and as long as the cluster has no policy.
    ///
    /// # Errors
    /// Returns an error if the cluster is unavailable.
    pub async fn catch_up(&self) -> Result<(), ReadError> {
        if !self.has_caught_up.load(Ordering::Relaxed) || self.policy.borrow().is_none() {
            self.replica.read(|_| ()).await?;
            self.has_caught_up.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the policy that this replica has applied.
    pub fn policy(&self) -> Policy {
        self.policy.borrow().unwrap_or(self.initial)
    }

    /// Reports the host's date whenever that is needed, until the replica stops.
    async fn report_dates(self: Arc<Self>) {
        let mut at_startup = None;
        while self.replica.status().stopped.is_none() {
            // A failed attempt is retried in the next round.
            let _ = self.report_date(&mut at_startup).await;
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    /// Reports the host's date if lines have expired by that date, or to correct an earlier report.
    ///
    /// Unless the disk is full, lines expire only once the last line or the policy differs from
    /// `at_startup`, which the first call sets. This gives the operator of a restored cluster time
    /// to extend the retention.
    ///
    /// # Errors
    /// Returns an error if the cluster is unavailable.
    pub async fn report_date(
        &self,
        at_startup: &mut Option<(u64, Option<Policy>)>,
    ) -> Result<(), Box<dyn Error>> {
        // The read is linearizable, so that the membership in the status is current.
        let logs = self.logs().await?;
        let status = self.status();
        let date = self.time();
        let current = (logs.last_line(), logs.policy);
        let may_expire = *at_startup.get_or_insert(current) != current || self.disk.is_full();
        let is_due = may_expire && !logs.expired(date, self.policy().keep.age).is_empty();
        let is_correction = logs.dates.get(status.id.into()) > Some(date);
        // The copy would keep the files of removed chunks on disk.
        drop(logs);
        if is_due || is_correction {
            let is_voter =
                |member: &&Member| [member.role, member.next_role].contains(&Some(Role::Voter));
            let voters = status.members.iter().filter(is_voter);
            let report = DateReport {
                replica: status.id.into(),
                date,
                voters: voters.map(|member| member.id.into()).collect(),
            };
            self.push(Command::ReportDate(report).to_bytes()).await?;
        }
        Ok(())
    }

    /// Creates the service for a started replica, whose state machine shares `local`.
    pub fn new(
        (replica, archiving, metrics): Started<Machine>,
        local: LocalState,
        initial: Policy,
        clock: Clock,
    ) -> Arc<Self> {
        let LocalState {
            disk,
            new_lines,
            policy,
        } = local;
        Arc::new(Self {
            replica,
            archiving,
            metrics,
            disk,
            new_lines,
            memory: MemoryBudget::new(),
            tails: Permits::new(TAILS_MAX, TENANT_TAILS_MAX),
            tail_threads: Permits::new(TAIL_THREADS, 1),
            clock,
            initial,
            policy: policy.subscribe(),
            has_caught_up: AtomicBool::new(false),
            readers: Permits::new(READERS_MAX, READERS_MAX - 1),
            decoders: Arc::new(Semaphore::new(BODY_BYTES_MAX)),
        })
    }

    /// Returns the replica's status.
    pub fn status(&self) -> Status {
        self.replica.status()
    }

    /// Returns the host's date, by which lines are validated and queried. Unlike cluster time, it
    /// is right as soon as the host's clock is.
    pub fn time(&self) -> Time {
        (self.clock)()
    }

    /// Removes the invalid lines from a batch. Returns `None` if all lines are valid.
    pub fn remove_invalid(&self, batch: &mut Batch) -> Option<Rejections> {
        Rejections::remove_invalid(batch, self.time(), self.policy().keep.age)
    }

    /// Decodes a body of length `bytes` on a blocking thread. Large bodies are decoded one at a
    /// time, because decoding can increase their size a hundredfold.
    ///
    /// # Errors
    /// Returns an error if `decode` fails.
    pub async fn decode<T: Send + 'static>(
        &self,
        bytes: usize,
        decode: impl FnOnce() -> Result<T, HttpError> + Send + 'static,
    ) -> Result<T, HttpError> {
        let permits = bytes.clamp(BODY_BYTES_MAX / DECODERS_MAX, BODY_BYTES_MAX);
        let permit = Arc::clone(&self.decoders)
            .acquire_many_owned(permits as u32)
            .await
            .map_err(HttpError::unavailable)?;
        on_thread(permit, |_| decode()).await
    }

    /// Returns the command that adds `batches` in order.
    pub fn command(&self, batches: Vec<Batch>) -> Vec<u8> {
        let initial = self.initial;
        Command::Push { batches, initial }.to_bytes()
    }

    /// Proposes a [`command`](Self::command), and returns once its lines are committed.
    ///
    /// # Errors
    /// Returns an error if the proposal fails or its outcome is unknown. The same command can then
    /// be retried.
    pub async fn push(&self, command: Vec<u8>) -> Result<PushResult, ProposeError> {
        let proposed = self.replica.propose_with(command.into(), propose_options());
        Ok(proposed.await?.response)
    }

    /// Runs `work`, unless the replica loses contact with its cluster first.
    ///
    /// # Errors
    /// Returns an error if the replica is isolated, so that the client can try another one.
    pub async fn unless_isolated<T>(&self, work: impl Future<Output = T>) -> Result<T, Isolated> {
        tokio::select! {
            output = work => Ok(output),
            isolated = until_isolated(&self.replica) => Err(isolated),
        }
    }

    /// Returns this replica's lines, which may be stale.
    ///
    /// # Errors
    /// Returns an error if the replica has stopped.
    pub async fn local_logs(&self) -> Result<Logs, ReadError> {
        let logs = self.replica.read_stale(|machine| machine.logs.clone());
        Ok(logs.await?.value)
    }

    /// Performs a linearizable read of all lines.
    ///
    /// # Errors
    /// Returns an error if the cluster is unavailable.
    async fn logs(&self) -> Result<Logs, ReadError> {
        self.replica.read(|machine| machine.logs.clone()).await
    }

    /// Runs `inspect` on the lines of `tenants`. The closure runs on a blocking thread, because it
    /// may read millions of lines from files. It should return early if the client disconnects.
    ///
    /// # Errors
    /// Returns an error if the cluster is unavailable, or `inspect` fails.
    pub async fn read<T: Send + 'static>(
        &self,
        tenants: Tenants,
        inspect: impl FnOnce(&Logs, IsCanceled<'_>) -> Result<T, HttpError> + Send + 'static,
    ) -> Result<T, HttpError> {
        let permit = self.unless_isolated(self.readers.acquire(&tenants)).await?;
        // Clone the state only after acquiring the permit, so that queued queries do not keep old
        // files and memory in use.
        let logs = self.unless_isolated(self.logs()).await?;
        let logs = logs.map_err(HttpError::unavailable)?;
        let logs = logs.unexpired(self.time());
        let read = on_thread(permit, move |is_canceled| {
            inspect(
                &logs.scoped(|labels| tenants.visible_labels(labels)),
                is_canceled,
            )
        });
        let reason = "the query timed out; select fewer lines or use a cheaper filter";
        let timed_out = |_| HttpError::new(StatusCode::GATEWAY_TIMEOUT, reason);
        timeout(QUERY_TIMEOUT, read).await.map_err(timed_out)?
    }
}

/// Runs `work` on a blocking thread. The permit is held until the work ends, even if the caller is
/// canceled.
///
/// # Errors
/// Returns the error of `work`.
pub async fn on_thread<T: Send + 'static>(
    permit: impl Send + 'static,
    work: impl FnOnce(IsCanceled<'_>) -> Result<T, HttpError> + Send + 'static,
) -> Result<T, HttpError> {
    let (sender, receiver) = oneshot::channel();
    spawn_blocking(move || {
        let _permit = permit;
        let result = work(&|| sender.is_closed());
        // This fails only if the caller was canceled.
        let _ = sender.send(result);
    });
    receiver.await.map_err(HttpError::unavailable)?
}

fn is_disk_full(error: &StartError) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error, StartError::Machine(cause)
        if matches!(cause.kind(), StorageFull | QuotaExceeded))
}
