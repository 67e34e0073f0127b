//! A cluster of real replicas on simulated hosts, on tokio's paused clock.

mod agreement;
mod app;
mod conditions;
mod divergence;
mod ending;
mod faults;
#[cfg(feature = "groups")]
mod groups;
mod hosts;
mod process;
mod run;
mod shared;

use std::any::type_name;
use std::future::pending;
use std::marker::PhantomData;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use littleraft::error::StartError;
use littleraft::internal::Work;
use littleraft::raw::RawStateMachine;
use littleraft::status::{State, Status};
use littleraft::{Builder, Cluster, Replica};
use send_wrapper::SendWrapper;
use tokio::sync::watch;
use tokio::time::sleep;

pub use self::app::App;
use self::conditions::QUEUE_NANOS;
use self::hosts::Hosts;
pub use self::run::Test;
use crate::internal::network::BandwidthLimit;

/// The resolution of tokio's clock.
const TICK: Duration = Duration::from_millis(1);

/// The hosts of a [`Test`], whose replicas run the state machine `M`.
///
/// The hosts are numbered from 1, and each runs the replica with its number. Faults take effect at
/// once, and last until they are ended. Clones refer to the same cluster, and can be moved to tasks
/// from `tokio::spawn`.
///
/// All methods panic if a host does not exist, unless they create it.
pub struct TestCluster<M> {
    hosts: SendWrapper<Rc<Hosts>>,
    /// Whether random faults are injected.
    has_random_faults: watch::Sender<bool>,
    /// The group whose replicas this value refers to.
    group: u64,
    machine: PhantomData<fn(&M)>,
}

littleraft_core::impl_debug!(TestCluster<M>);

/// Replicas.
impl<M: RawStateMachine> TestCluster<M> {
    /// Returns the ids of all hosts, including those that have crashed.
    pub fn ids(&self) -> Vec<u64> {
        self.hosts.ids()
    }

    /// Returns the replica of a host. After a crash, the handle behaves like that of a stopped
    /// replica, so get a new one after each restart.
    ///
    /// # Panics
    ///
    /// Panics if the host has crashed, or if it runs another type of state machine.
    #[track_caller]
    pub fn replica(&self, id: u64) -> Replica<M> {
        assert!(
            self.is_up(id),
            "host {id} has crashed; under random faults, use `TestCluster::any`"
        );
        let has_opened =
            self.hosts.get(id).running.as_ref().is_some_and(|all| all.contains_key(&self.group));
        assert!(has_opened, "host {id} has not opened group {}", self.group);
        let Some(replica) = self.try_replica(id) else {
            let name = type_name::<M>();
            panic!("host {id} does not run `{name}`; use `TestCluster::view` after an upgrade");
        };
        replica
    }

    /// Returns the address of a host, for a [membership change](Replica::change_members). The host
    /// need not exist yet.
    pub fn address(&self, id: u64) -> String {
        hosts::address(id)
    }

    /// Returns whether a host is up, which it is from its start until a crash.
    pub fn is_up(&self, id: u64) -> bool {
        self.hosts.get(id).running.is_some()
    }

    /// Picks a random replica of `M` whose host is up, as a load balancer would. It may be
    /// partitioned or paused.
    ///
    /// This takes a millisecond, so that a loop of failing requests lets the time advance. It waits
    /// longer if there is no such replica.
    ///
    /// # Panics
    ///
    /// Panics if all hosts are up, and run other types of state machine.
    pub async fn any(&self) -> Replica<M> {
        loop {
            self.tick().await;
            let ids = self.ids().into_iter().filter(|id| self.status(*id).is_some());
            let replicas: Vec<_> = ids.filter_map(|id| self.try_replica(id)).collect();
            if !replicas.is_empty() {
                return self.hosts.shared.lock().random.pick(&replicas);
            }
            assert!(
                self.ids().into_iter().any(|id| self.status(id).is_none()),
                "no host runs `{}`; use `TestCluster::view` after an upgrade",
                type_name::<M>()
            );
        }
    }

    /// Waits for a leader that a majority follows and can reach, and returns its id. Like
    /// [`any`](Self::any), this takes at least a millisecond.
    pub async fn leader(&self) -> u64 {
        loop {
            self.tick().await;
            if let Some(leader) = self.current_leader() {
                return leader;
            }
        }
    }

    /// Returns a random number below `bound`, or zero if `bound` is zero. It depends on the seed,
    /// so a workload that uses it can be replayed.
    pub fn random(&self, bound: u64) -> u64 {
        self.hosts.shared.lock().random.below(bound)
    }

    /// Returns a hash of all messages so far, and of their times. If two runs of a seed differ in
    /// it, your code is not deterministic.
    pub fn trace_hash(&self) -> u64 {
        self.hosts.shared.lock().trace
    }

    /// Sleeps for a tick, or forever if the run is over, so that a leftover task from
    /// `tokio::spawn` does not slow down the next run.
    async fn tick(&self) {
        sleep(TICK).await;
        if self.hosts.is_over.get() {
            pending().await
        }
    }

    fn status(&self, id: u64) -> Option<Status> {
        self.hosts.status(id, self.group)
    }

    fn try_replica(&self, id: u64) -> Option<Replica<M>> {
        let host = self.hosts.get(id);
        host.running.as_ref()?.get(&self.group)?.replica.downcast_ref().cloned()
    }

    fn current_leader(&self) -> Option<u64> {
        let awake = self.ids().into_iter().filter(|id| !self.hosts.get(*id).is_paused);
        let statuses: Vec<_> = awake.filter_map(|id| self.status(id)).collect();
        let has_majority = |leader: &&Status| {
            let cut = &self.hosts.shared.lock().conditions.network.cut;
            let follows = |status: &Status| {
                let from = leader.id.0;
                let to = status.id.0;
                let is_cut = cut.contains(&(from, to)) || cut.contains(&(to, from));
                (status.leader, status.term) == (Some(leader.id), leader.term)
                    && status.stopped.is_none()
                    && (from == to || !is_cut)
            };
            let supports = |id| statuses.iter().any(|status| status.id == id && follows(status));
            leader.stored_membership().has_quorum(supports)
        };
        let mut leaders = statuses.iter().filter(|status| status.state == State::Leader);
        leaders.find(has_majority).map(|leader| leader.id.0)
    }
}

/// Faults.
impl<M: RawStateMachine> TestCluster<M> {
    /// Cuts the power of a host, possibly in the middle of a write. Its tasks are dropped, and data
    /// that was not synced may be lost or torn. It has no effect on a host that is down.
    ///
    /// For a graceful shutdown, await [`Replica::stop`] first. In both cases, the replica's handles
    /// and observers report a requested stop.
    ///
    /// # Panics
    ///
    /// Panics if one of the host's own [tasks](App::task) calls it.
    pub fn crash(&self, id: u64) {
        self.hosts.crash(id);
    }

    /// Starts a host again, with the application that it ran last. A host that is up crashes first.
    ///
    /// # Errors
    ///
    /// Returns the error with which the replica refuses to start.
    pub fn restart(&self, id: u64) -> Result<(), StartError> {
        // The host must not be borrowed while it restarts.
        let restart = self.hosts.get(id).restart.clone();
        restart.expect("host should have run an `App`")(&self.hosts)
    }

    /// Like [`restart`](Self::restart), with another application, such as your next release. If the
    /// host does not exist yet, it is created and its replica joins the cluster.
    ///
    /// If `N` is not `M`, use [`view`](Self::view) to reach the replica later.
    ///
    /// # Errors
    ///
    /// Returns the error with which the replica refuses to start.
    pub fn start<N: RawStateMachine>(
        &self,
        id: u64,
        app: &App<N>,
    ) -> Result<Replica<N>, StartError> {
        self.hosts.start(id, app)
    }

    /// Crashes a host, and replaces its disk with an empty one. After a restart, its replica copies
    /// the data from the others.
    pub fn wipe(&self, id: u64) {
        self.hosts.crash(id);
        self.hosts.wipe(id);
        self.record(format!("{id} is wiped"));
    }

    /// Suspends all tasks of a host, as a frozen virtual machine would. Its clock keeps running,
    /// and its requests neither complete nor time out until it resumes.
    pub fn pause(&self, id: u64) {
        self.hosts.get(id).is_paused = true;
        self.record(format!("{id} is paused"));
    }

    /// Ends a [`pause`](Self::pause).
    pub fn resume(&self, id: u64) {
        self.hosts.get(id).is_paused = false;
        self.record(format!("{id} resumes"));
        self.hosts.shared.driver.wake();
    }

    /// Drops all messages between a host and the other existing hosts. Its replica still accepts
    /// requests.
    pub fn isolate(&self, id: u64) {
        self.hosts.assert_exists(id);
        let others = self.ids().into_iter();
        self.hosts.shared.lock().conditions.network.separate(id, others);
        self.record(format!("{id} is isolated"));
    }

    /// Drops all messages from one host to another. The opposite direction is unaffected.
    pub fn cut(&self, from: u64, to: u64) {
        let link = self.link(from, to);
        self.hosts.shared.lock().conditions.network.cut.insert(link);
        self.record(format!("the link from {from} to {to} is cut"));
    }

    /// Delays each message from or to a host, in addition to the usual one or two milliseconds.
    pub fn delay(&self, id: u64, delay: Duration) {
        self.hosts.assert_exists(id);
        self.hosts.shared.lock().conditions.host_delays.insert(id, delay);
        self.record(format!("the messages of {id} are delayed by {delay:?}"));
    }

    /// Like [`delay`](Self::delay), for only the messages from one host to another.
    pub fn delay_link(&self, from: u64, to: u64, delay: Duration) {
        let link = self.link(from, to);
        self.hosts.shared.lock().conditions.link_delays.insert(link, delay);
        self.record(format!("the link from {from} to {to} is delayed by {delay:?}"));
    }

    /// Limits the bandwidth from one host to another. As with TCP, heartbeats have their own
    /// connection, so they overtake entries and snapshots.
    ///
    /// # Panics
    ///
    /// Panics if `bytes_per_second` is zero.
    pub fn limit_bandwidth(&self, from: u64, to: u64, bytes_per_second: u64) {
        assert!(bytes_per_second > 0, "the bandwidth is zero; use `TestCluster::cut` instead");
        let link = self.link(from, to);
        let bandwidth = BandwidthLimit::new(bytes_per_second, QUEUE_NANOS);
        self.hosts.shared.lock().conditions.bandwidth_limits.insert(link, bandwidth);
        self.record(format!("the link from {from} to {to} is limited to {bytes_per_second} B/s"));
    }

    /// Makes a kind of work take `extra` longer than [usual](Test::duration) on a host, also after
    /// a restart. Work that has already begun is not affected. With `Duration::MAX`, the work hangs
    /// until the cluster is [healed](Self::heal).
    pub fn slow_down(&self, id: u64, work: Work, extra: Duration) {
        self.hosts.assert_exists(id);
        self.hosts.shared.lock().conditions.slowdowns.insert((id, work), extra);
        self.record(format!("{work:?} takes {extra:?} longer on {id}"));
    }

    /// Makes the wall clock of a host jump forward, or backward if `seconds` is negative. The clock
    /// stays wrong after a restart.
    ///
    /// This affects the [timestamps](littleraft::Context::time) of the entries that the host
    /// appends as the leader. It affects neither timeouts nor your own calls of `SystemTime::now`.
    ///
    /// The cluster time starts at 2030-01-01, and follows the leader's clock by running up to 10%
    /// fast or slow. If the host restarts, and is elected before it receives the time from another
    /// leader, the cluster time jumps forward to its clock. Deadlines can then expire at once, and
    /// `heal` does not undo the jump.
    pub fn shift_clock(&self, id: u64, seconds: i64) {
        self.hosts.get(id).hardware.clock_error.fetch_add(seconds, Ordering::Relaxed);
        self.record(format!("the clock of {id} jumps by {seconds:+} s"));
    }

    /// Takes all free space on a host's disk. The log can still use the few kilobytes that it has
    /// preallocated, and any space that it frees.
    pub fn fill_disk(&self, id: u64) {
        self.hosts.get(id).hardware.disk.set_free_space(Some(0));
        self.record(format!("the disk of {id} is full"));
    }

    /// Ends all partitions, pauses, delays and slowdowns, frees all disks, and corrects all clocks.
    /// Crashed hosts stay down.
    pub fn heal(&self) {
        for id in self.ids() {
            let mut host = self.hosts.get(id);
            host.is_paused = false;
            host.hardware.disk.set_free_space(None);
            host.hardware.clock_error.store(0, Ordering::Relaxed);
        }
        let slowdowns = self.hosts.shared.lock().conditions.slowdowns.clone();
        slowdowns.keys().for_each(|(id, _)| self.hosts.finish_work(*id));
        self.hosts.shared.lock().conditions.clear();
        self.record("the cluster is healed".into());
        self.hosts.shared.driver.wake();
    }

    fn link(&self, from: u64, to: u64) -> (u64, u64) {
        self.hosts.assert_exists(from);
        self.hosts.assert_exists(to);
        (from, to)
    }

    fn record(&self, event: String) {
        self.hosts.shared.record(event);
    }
}

/// Replicas without an [`App`].
impl<M: RawStateMachine> TestCluster<M> {
    /// Makes a builder start its replica on a host, which is created if necessary. This only sets
    /// the clock and the transport, so use it to test how replicas are configured and find each
    /// other.
    ///
    /// You keep the handle, and choose the disk. The replica is affected by all faults except those
    /// of the disk, but it is not compared, and all other methods ignore it.
    pub fn attach<N: RawStateMachine>(&self, id: u64, builder: Builder<N>) -> Builder<N> {
        self.hosts.attach(id, builder)
    }

    /// Returns the transport that [`attach`](Self::attach) sets, so that you can wrap it.
    pub fn transport(&self, id: u64) -> impl Cluster + use<M> {
        self.hosts.transport(id)
    }
}

impl<M> TestCluster<M> {
    /// Returns the same cluster, for the replicas that run the state machine `N`.
    pub fn view<N>(&self) -> TestCluster<N> {
        TestCluster {
            hosts: self.hosts.clone(),
            has_random_faults: self.has_random_faults.clone(),
            group: self.group,
            machine: PhantomData,
        }
    }
}

impl<M> Clone for TestCluster<M> {
    fn clone(&self) -> Self {
        self.view()
    }
}
