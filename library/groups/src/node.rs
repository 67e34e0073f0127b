//! The state of a running host, and the task that watches its peers and finally stops it.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join_all, select};
use littleraft::disk::DiskLock;
use littleraft::error::{StopReason, TransferError};
use littleraft::internal::{Binary, Host, Latch, RELEASE, RequestError, TaskKind};
use littleraft::membership::{Member, Role};
use littleraft::raw::RawStateMachine;
use littleraft::{Pending, Replica};
use parking_lot::{Mutex, RwLock};

use crate::error::Error;
use crate::journal::HostJournal;
use crate::leaders::{Balancer, Leaders};
use crate::reserve::Reserve;
use crate::transport::{Endpoint, Report, TICK};
use crate::versions::Versions;

/// The number of ticks between two rounds of balancing, within which the heartbeats show the effect
/// of the previous round.
const BALANCE_TICKS: u64 = 10;
const ANNOUNCEMENT_TICKS: u64 = 100;
/// The time in which the other hosts learn that this one is draining, and complete their transfers.
const DRAIN_MIN: Duration = Duration::from_millis(500);
const DRAIN_MAX: Duration = Duration::from_secs(25);

pub(crate) struct Node<M: RawStateMachine> {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) leaders: Arc<Leaders>,
    pub(crate) journal: HostJournal,
    pub(crate) reserve: Arc<Reserve>,
    /// The outcome of the last start of each group.
    replicas: RwLock<BTreeMap<u64, Result<Replica<M>, Error>>>,
    pub(crate) versions: Mutex<Versions>,
    /// Whether `finish_upgrade` has succeeded.
    pub(crate) is_upgraded: AtomicBool,
    pub(crate) is_draining: AtomicBool,
    pub(crate) admin_port: Mutex<Option<u16>>,
    /// Held while the manager writes the files of the host, so that a stop waits for that.
    pub(crate) writing: Mutex<()>,
    is_stopping: AtomicBool,
    stop_request: Latch<StopReason>,
    pub(crate) stopped: Latch<StopReason>,
}

impl<M: RawStateMachine> Node<M> {
    /// Starts the tasks of a host, which release the `endpoint` and the `lock` when it stops.
    pub(crate) fn start(
        host: Arc<dyn Host>,
        endpoint: Arc<Endpoint>,
        journal: HostJournal,
        reserve: Reserve,
        versions: Versions,
        lock: Box<dyn DiskLock>,
    ) -> Result<Arc<Self>, Error> {
        let resources = Resources { endpoint: endpoint.clone(), _lock: lock };
        let node = Arc::new(Self {
            host,
            endpoint: endpoint.clone(),
            leaders: Arc::default(),
            journal,
            reserve: reserve.into(),
            replicas: RwLock::default(),
            versions: Mutex::new(versions),
            is_upgraded: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
            admin_port: Mutex::default(),
            writing: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            stop_request: Latch::new(),
            stopped: Latch::new(),
        });
        node.spawn(endpoint.send_frames())?;
        node.spawn(node.clone().run(resources))?;
        Ok(node)
    }

    pub(crate) fn get(&self, group: u64) -> Result<Replica<M>, Error> {
        self.replicas.read().get(&group).cloned().unwrap_or(Err(Error::NotOpen(group)))
    }

    /// Returns the replica of a group, unless it has stopped.
    pub(crate) fn running(&self, group: u64) -> Option<Replica<M>> {
        self.get(group).ok().filter(|replica| replica.status().stopped.is_none())
    }

    /// Returns each replica with its group.
    pub(crate) fn all(&self) -> Vec<(u64, Replica<M>)> {
        let replicas = self.replicas.read();
        replicas.iter().filter_map(|(group, own)| Some((*group, own.clone().ok()?))).collect()
    }

    /// Returns the newest binary that a new group may require, once that is known.
    pub(crate) fn binary_limit(&self) -> Option<Binary> {
        let statuses = || self.replicas.read().values().flatten().map(Replica::status).collect();
        self.versions.lock().lowest(self.host.monotonic(), statuses)
    }

    /// Returns the groups that have no leader here, including the stopped ones, in ascending order.
    pub(crate) fn without_leader(&self) -> Vec<u64> {
        self.leaders.without_leader(self.replicas.read().keys().copied())
    }

    /// Records the outcome of a group's start. If the host is stopping, so does the replica.
    pub(crate) fn insert(
        &self,
        group: u64,
        started: &Result<Replica<M>, Error>,
    ) -> Result<(), Error> {
        let mut replicas = self.replicas.write();
        self.check_running().inspect_err(|_| drop(started.as_ref().map(Replica::stop)))?;
        replicas.insert(group, started.clone());
        Ok(())
    }

    pub(crate) fn forget(&self, group: u64) {
        self.replicas.write().remove(&group);
        self.leaders.forget(group);
    }

    pub(crate) fn check_running(&self) -> Result<(), Error> {
        if self.is_stopping.load(Ordering::SeqCst) { Err(Error::Stopped) } else { Ok(()) }
    }

    pub(crate) fn request_stop(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        self.stop_request.set(Ok(()));
    }

    pub(crate) fn report(&self) -> Report {
        Report {
            is_draining: self.is_draining.load(Ordering::Relaxed) || self.check_running().is_err(),
            admin_port: *self.admin_port.lock(),
            version: M::VERSION,
            release: Some(RELEASE),
            is_disk_full: self.reserve.is_exhausted().then_some(true),
            unreachable: self.endpoint.unreachable(),
            ..self.leaders.report()
        }
    }

    pub(crate) fn spawn(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), Error> {
        self.host.spawn(TaskKind::Raft, Box::new(|| Box::pin(task))).map_err(|_| Error::Stopped)
    }

    /// Runs a task that may block on the disk, and returns its outcome.
    pub(crate) fn spawn_request<E: RequestError + Clone + Sync>(
        &self,
        task: impl Future<Output = Result<(), E>> + Send + 'static,
    ) -> Pending<(), E> {
        let outcome = Latch::new();
        let pending = outcome.wait();
        let task = Box::pin(async move { outcome.set(task.await) });
        // If the host has stopped, dropping the task fails the request.
        drop(self.host.spawn_worker(TaskKind::Lifecycle, task));
        pending
    }

    /// Waits until this host leads no group that another member could lead.
    pub(crate) async fn until_drained(&self) -> Result<(), TransferError> {
        let deadline = self.host.monotonic() + DRAIN_MAX;
        self.sleep(DRAIN_MIN).await;
        let has_successor = |(_, replica): (u64, Replica<M>)| {
            let membership = replica.status().membership;
            let may_lead = |member: &&Member| member.role == Role::Voter && !member.is_witness;
            membership.members.iter().filter(may_lead).count() > 1
        };
        while self.led().any(has_successor) {
            if self.host.monotonic() >= deadline {
                return Err(TransferError::TimedOut);
            }
            self.sleep(TICK).await;
        }
        Ok(())
    }

    async fn run(self: Arc<Self>, resources: Resources) {
        let stop = async {
            drop(self.stop_request.wait().await);
            self.stop_groups().await
        };
        // The heartbeats continue during the stop, because the leaders are still being transferred.
        let outcome = select(pin!(stop), pin!(self.watch())).await.factor_first().0;
        self.endpoint.flush();
        let node = self.clone();
        let release = async move {
            node.journal.stop();
            drop(node.writing.lock());
            drop(resources);
            node.stopped.set(outcome);
        };
        let spawned = self.host.spawn_worker(TaskKind::Lifecycle, Box::pin(release));
        spawned.expect("this task should keep the threads running");
    }

    /// Sends heartbeats and balances the leaders, forever.
    async fn watch(&self) -> Result<(), StopReason> {
        let mut balancer = Balancer::default();
        let mut tick = 0;
        loop {
            tick += 1;
            let report = self.report();
            self.endpoint.tick(&report);
            let peers = self.endpoint.peers();
            if tick % BALANCE_TICKS == 0 {
                self.leaders.sample_latency(&peers);
            }
            if tick % ANNOUNCEMENT_TICKS == 0 {
                self.endpoint.announce_ends();
            }
            if tick % BALANCE_TICKS == 0 || self.is_draining.load(Ordering::Relaxed) {
                balancer.balance(self.endpoint.id, report, &peers, self.led(), &*self.host);
            }
            self.sleep(TICK).await;
        }
    }

    /// Returns the first failure of any replica.
    async fn stop_groups(&self) -> Result<(), StopReason> {
        let stops: Vec<_> = self.replicas.read().values().flatten().map(Replica::stop).collect();
        let outcomes = join_all(stops).await;
        // Another thread may still be opening or removing a group.
        while self.endpoint.link_count() > 0 {
            self.sleep(TICK).await;
        }
        outcomes.into_iter().collect()
    }

    fn led(&self) -> impl Iterator<Item = (u64, Replica<M>)> {
        self.leaders.groups().into_iter().filter_map(|group| Some((group, self.get(group).ok()?)))
    }

    pub(crate) async fn sleep(&self, delay: Duration) {
        self.host.sleep_until(self.host.monotonic() + delay).await;
    }
}

/// The port and the directory lock, which are released when the host stops, even if handles remain.
struct Resources {
    endpoint: Arc<Endpoint>,
    _lock: Box<dyn DiskLock>,
}

impl Drop for Resources {
    fn drop(&mut self) {
        self.endpoint.close();
    }
}
