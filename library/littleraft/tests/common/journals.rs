//! A cluster of [`Journal`]s on in-memory disks, whose replicas can be stopped and restarted.

use littleraft::disk::MemoryDisk;
use littleraft::membership::ReplicaId;
use littleraft::status::State;
use littleraft::transport::MemoryCluster;
use littleraft::{Builder, Replica};
use littleraft_test_support::Watchdog;

use super::time::VirtualTime;
use super::{
    Journal, TIMEOUT, await_joined, prepared, stop, test_builder, time, timing,
    timing_with_election, until, until_some, wait,
};

/// What connects the replicas.
pub trait Hub {
    /// Sets the transport, unless [`test_builder`] has already done so.
    fn connect(&self, _id: u64, builder: Builder<Journal>) -> Builder<Journal> {
        builder
    }
}

impl Hub for VirtualTime {}

impl Hub for MemoryCluster {
    fn connect(&self, id: u64, builder: Builder<Journal>) -> Builder<Journal> {
        builder.cluster(self.link(id))
    }
}

pub struct Journals<H = VirtualTime> {
    pub disks: Vec<MemoryDisk>,
    pub replicas: Vec<Option<Replica<Journal>>>,
    pub hub: H,
    /// This field must be dropped last.
    _watchdog: Option<Watchdog>,
}

impl Journals {
    /// Starts a cluster on virtual time.
    pub fn new(count: u64) -> Self {
        Self::with(count, |builder| builder)
    }

    /// Like [`new`](Self::new), with changes to each builder.
    pub fn with(count: u64, adjust: impl Fn(Builder<Journal>) -> Builder<Journal>) -> Self {
        Self::stopped(VirtualTime::start(), count).started(adjust)
    }
}

impl Journals<MemoryCluster> {
    /// Starts a cluster on real threads. Its leader changes only by a leadership transfer, even if
    /// the host is busy.
    pub fn on_threads(count: u64) -> Self {
        Self::on_threads_with(count, |builder| builder)
    }

    /// Like [`on_threads`](Self::on_threads), with changes to each builder.
    pub fn on_threads_with(
        count: u64,
        adjust: impl Fn(Builder<Journal>) -> Builder<Journal>,
    ) -> Self {
        let cluster = Self::stopped(MemoryCluster::new(), count).started(adjust);
        // A sole voter never loses its leadership.
        if count > 1 {
            cluster.disable_elections();
        }
        cluster
    }
}

impl<H: Hub> Journals<H> {
    /// Returns a cluster whose replicas have not started yet.
    pub fn stopped(hub: H, count: u64) -> Self {
        Self {
            disks: (0..count).map(|_| MemoryDisk::new()).collect(),
            replicas: (0..count).map(|_| None).collect(),
            hub,
            _watchdog: (!time::is_virtual()).then(Watchdog::start),
        }
    }

    /// Starts all replicas, and waits until they have entered their cluster.
    pub fn started(mut self, adjust: impl Fn(Builder<Journal>) -> Builder<Journal>) -> Self {
        for id in 1..=self.disks.len() as u64 {
            self.start_with(id, Journal::default(), &adjust);
        }
        self.running().for_each(await_joined);
        self
    }

    /// Sets an election timeout that is longer than any wait.
    pub fn disable_elections(&self) {
        let long = timing_with_election(2 * TIMEOUT);
        until_some("the long timeout is committed", || {
            wait(self.at(self.leader()).set_timing(long)).ok()
        });
        until("all replicas use the long timeout", || {
            let mut statuses = self.running().map(Replica::status);
            statuses.all(|status| status.timing == long)
        });
    }

    pub fn builder(&self, id: u64) -> Builder<Journal> {
        let builder = test_builder(id)
            .members((1..=self.disks.len() as u64).map(|id| (id, id.to_string())))
            .timing(timing())
            .disk(self.disks[id as usize - 1].clone());
        self.hub.connect(id, builder)
    }

    pub fn start_with(
        &mut self,
        id: u64,
        machine: Journal,
        adjust: impl Fn(Builder<Journal>) -> Builder<Journal>,
    ) {
        let replica =
            adjust(self.builder(id)).start(prepared(machine)).expect("replica should start");
        self.replicas[id as usize - 1] = Some(replica);
    }

    pub fn start(&mut self, id: u64) {
        self.start_with(id, Journal::default(), |builder| builder);
    }

    pub fn kill(&mut self, id: u64) {
        stop(self.replicas[id as usize - 1].take());
    }

    pub fn at(&self, id: u64) -> &Replica<Journal> {
        self.replicas[id as usize - 1].as_ref().expect("replica should be running")
    }

    pub fn running(&self) -> impl Iterator<Item = &Replica<Journal>> {
        self.replicas.iter().flatten()
    }

    /// Waits for a leader that a majority follows, and returns its id.
    pub fn leader(&self) -> u64 {
        until_some("a leader", || {
            let leader = self
                .running()
                .map(Replica::status)
                .filter(|status| status.state == State::Leader)
                .max_by_key(|status| status.term)?;
            let followers = self
                .running()
                .map(Replica::status)
                .filter(|status| status.leader == Some(leader.id) && status.term == leader.term)
                .count();
            (followers > self.replicas.len() / 2).then_some(leader.id.0)
        })
    }

    /// Waits for a replica that follows the leader, and returns its id.
    pub fn follower(&self) -> u64 {
        until_some("a follower", || {
            let leader = Some(ReplicaId(self.leader()));
            let mut all = self.running().map(Replica::status);
            let follower = all.find(|status| Some(status.id) != leader && status.leader == leader);
            follower.map(|status| status.id.0)
        })
    }
}
