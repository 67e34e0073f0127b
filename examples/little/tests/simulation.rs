//! Runs three little replicas on one thread and on virtual time, so that a seed always produces the
//! same run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use littleraft_core::{Message, Rejection, State};
use littleraft_wal::{Disk, MemoryDisk};

use crate::{Caller, Cluster, IDS, Replica, Request, Result, StateMachine};

/// The interval at which the clocks advance and messages arrive.
const TICK: Duration = Duration::from_millis(10);
/// Long enough for several elections.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The receiving end of a [`Caller`].
pub type Pending = Receiver<Result<Vec<u8>, Rejection>>;

/// Queues the messages of all replicas until the next tick.
pub struct Network(Sender<Box<Message>>);

impl Cluster for Network {
    fn send(&self, message: Box<Message>) {
        self.0.send(message).expect("simulation should outlive its replicas");
    }
}

pub struct Simulation<M> {
    /// The running replicas. Removing one stops its clock, and dropping it is a crash.
    pub replicas: BTreeMap<u64, Replica<M, Network>>,
    /// The replicas that a disk error has stopped. The test must clear this list.
    pub failed: Vec<u64>,
    disks: BTreeMap<u64, Arc<dyn Disk>>,
    sender: Sender<Box<Message>>,
    in_flight: Receiver<Box<Message>>,
    is_lost: Box<dyn Fn(&Message) -> bool>,
}

impl<M: StateMachine + Default> Simulation<M> {
    pub fn new(seed: u64) -> Self {
        Self::with_disks(seed, |_| Arc::new(MemoryDisk::new()))
    }

    pub fn with_disks(seed: u64, disk: impl Fn(u64) -> Arc<dyn Disk>) -> Self {
        fastrand::seed(seed);
        let (sender, in_flight) = channel();
        let mut simulation = Self {
            replicas: BTreeMap::new(),
            failed: Vec::new(),
            disks: IDS.map(|id| (id, disk(id))).into(),
            sender,
            in_flight,
            is_lost: Box::new(|_| false),
        };
        IDS.into_iter().for_each(|id| simulation.restart(id));
        simulation
    }

    /// Starts a replica from its disk, after crashing it if it is running.
    pub fn restart(&mut self, id: u64) {
        self.replicas.remove(&id);
        let network = Network(self.sender.clone());
        let replica = Replica::open(id, self.disks[&id].clone(), M::default(), network);
        self.replicas.insert(id, replica.expect("log should open"));
    }

    /// Drops the matching messages from now on, in place of the previous rule.
    pub fn lose(&mut self, is_lost: impl Fn(&Message) -> bool + 'static) {
        self.is_lost = Box::new(is_lost);
    }

    pub fn heal(&mut self) {
        self.lose(|_| false);
    }

    /// Waits for a leader that all running replicas follow. Returns it, and then the other two.
    pub fn elect(&mut self) -> [u64; 3] {
        let leader = self.run_until("a leader", |simulation| {
            let mut rafts = simulation.replicas.values().map(|replica| &replica.raft);
            let leader = rafts.clone().find(|raft| raft.state() == State::Leader)?.config().id;
            rafts.all(|raft| raft.leader() == Some(leader)).then_some(leader.replica.0)
        });
        let mut ids = IDS;
        ids.sort_by_key(|&id| id != leader);
        ids
    }

    pub fn request(&mut self, id: u64, request: impl FnOnce(Caller) -> Request) -> Pending {
        let (caller, pending) = channel();
        self.step(id, Some(request(caller)));
        pending
    }

    pub fn propose(&mut self, id: u64, command: &str) -> Pending {
        self.request(id, |caller| Request::Propose(command.into(), caller))
    }

    /// Proposes a command, and waits for its response.
    pub fn write(&mut self, id: u64, command: &str) -> String {
        let pending = self.propose(id, command);
        let outcome = self.run_until("a response", |_| pending.try_recv().ok());
        String::from_utf8(outcome.expect("command should be accepted")).unwrap()
    }

    /// Runs until `find` returns a value, and panics if that takes too long.
    pub fn run_until<T>(&mut self, goal: &str, find: impl FnMut(&Self) -> Option<T>) -> T {
        self.try_run_until(find).unwrap_or_else(|| panic!("timed out waiting for {goal}"))
    }

    /// Runs until `find` returns a value, or until the timeout.
    pub fn try_run_until<T>(&mut self, mut find: impl FnMut(&Self) -> Option<T>) -> Option<T> {
        for _ in 0..TIMEOUT.as_millis() / TICK.as_millis() {
            if let Some(found) = find(self) {
                return Some(found);
            }
            self.tick();
        }
        None
    }

    pub fn tick(&mut self) {
        assert!(self.failed.is_empty(), "replicas {:?} have failed", self.failed);
        for replica in self.replicas.values_mut() {
            replica.now.monotonic = replica.now.monotonic + TICK;
        }
        let arrived: Vec<_> = self.in_flight.try_iter().collect();
        for message in arrived {
            if !(self.is_lost)(&message) {
                self.step(message.to.replica.0, Some(Request::Message(message)));
            }
        }
        IDS.into_iter().for_each(|id| self.step(id, None));
    }

    fn step(&mut self, id: u64, request: Option<Request>) {
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        if let Err(error) = replica.step(request) {
            println!("replica {id} has failed: {error}");
            self.replicas.remove(&id);
            self.failed.push(id);
        }
    }
}
