//! A cluster of engines with a simulated clock and network.
//!
//! A node is identified by its index in [`Cluster::nodes`]. The methods of [`Node`] only submit a
//! request, whereas those of [`Cluster`] also advance the clock until the request completes.

use littleraft_core::Change;

use super::journal::Journal;
use super::node::Node;
use super::*;
use crate::error::{MembersError, StartError, TransferError};

/// The default election timeout.
pub(super) const ELECTION: Duration = Duration::from_millis(400);
/// The default timeout of a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// The resolution of the clock, and the latency of a message.
pub(super) const TICK: Duration = Duration::from_millis(1);
pub(super) const FOREVER: Duration = Duration::from_secs(1_000_000);
/// The time after which waiting for a condition fails the test.
const WAIT_MAX: Duration = Duration::from_secs(20);

pub(super) fn id(node: usize) -> ReplicaId {
    ReplicaId(node as u64 + 1)
}

pub(super) fn voter(node: usize) -> Member {
    Member::voter(id(node), id(node).to_string())
}

/// The initial state machine and the configuration of a node.
#[derive(Default)]
pub(super) struct Settings<M> {
    pub(super) machine: M,
    pub(super) engine: EngineConfig,
    pub(super) applier: ApplierConfig,
}

pub(super) struct Cluster<M: RawStateMachine = Journal> {
    pub(super) nodes: Vec<Node<M>>,
    /// The settings for nodes that start from now on.
    pub(super) settings: Settings<M>,
    pub(super) elapsed: Duration,
    initial_members: Vec<Member>,
    is_dropped: Box<dyn Fn(&Message) -> bool>,
}

impl Cluster {
    /// Returns an idle cluster of three nodes, its leader and one follower.
    pub(super) fn start() -> (Self, usize, usize) {
        Self::start_with(3, |_| {})
    }
}

impl<M: RawStateMachine + Clone + Default> Cluster<M> {
    /// Returns a cluster of `count` nodes that have not run yet.
    pub(super) fn new(count: usize, adjust: impl FnOnce(&mut Settings<M>)) -> Self {
        let mut cluster = Self {
            nodes: Vec::new(),
            settings: Settings::default(),
            elapsed: Duration::ZERO,
            initial_members: (0..count).map(voter).collect(),
            is_dropped: Box::new(|_| false),
        };
        adjust(&mut cluster.settings);
        (0..count).for_each(|_| _ = cluster.add_node());
        cluster
    }

    /// Returns an idle cluster of `count` nodes, its leader and the node after the leader.
    pub(super) fn start_with(
        count: usize,
        adjust: impl FnOnce(&mut Settings<M>),
    ) -> (Self, usize, usize) {
        let mut cluster = Self::new(count, adjust);
        cluster.pass(5 * ELECTION);
        let leader = cluster.leader();
        (cluster, leader, (leader + 1) % count)
    }

    /// Starts the next node. Unless it is an initial member, it waits to be added.
    pub(super) fn add_node(&mut self) -> usize {
        let node = self.nodes.len();
        let started = self.start_node(node, id(node).0, MemoryStorage::new());
        self.nodes.push(started.expect("node should start"));
        node
    }

    /// Restarts a node from its storage. It does not need to be stopped first.
    pub(super) fn restart(&mut self, node: usize) -> Result<(), StartError> {
        let storage = self.nodes[node].storage.clone();
        self.nodes[node] = self.start_node(node, id(node).0, storage)?;
        Ok(())
    }

    /// Restarts a node with an empty data directory.
    pub(super) fn wipe(&mut self, node: usize) {
        let started = self.start_node(node, 100 + id(node).0, MemoryStorage::new());
        self.nodes[node] = started.expect("node should start");
    }

    fn start_node(
        &self,
        node: usize,
        directory_id: u64,
        storage: MemoryStorage,
    ) -> Result<Node<M>, StartError> {
        let mut identity = Identity {
            cluster: 1,
            replica: id(node),
            directory_id,
            incarnation: 0,
            initial_members: Vec::new(),
        };
        if node < self.initial_members.len() {
            identity.initial_members = self.initial_members.clone();
        }
        Node::start(&identity, storage, &self.settings, self.now())
    }

    /// Drops the messages that match `filter`, which replaces the previous filter.
    pub(super) fn drop_messages(&mut self, filter: impl Fn(&Message) -> bool + 'static) {
        self.is_dropped = Box::new(filter);
    }

    pub(super) fn isolate(&mut self, node: usize) {
        self.drop_messages(move |message| [message.from, message.to].contains(&id(node)));
    }

    pub(super) fn heal(&mut self) {
        self.drop_messages(|_| false);
    }

    pub(super) fn set_cost(&mut self, cost: Duration) {
        self.nodes.iter_mut().for_each(|node| node.set_cost(cost));
    }

    /// Returns the running leader with the highest term.
    fn find_leader(&self) -> Option<usize> {
        let running = (0..self.nodes.len()).filter(|node| self.nodes[*node].stopped.is_none());
        running
            .filter(|node| self.nodes[*node].raft().state() == State::Leader)
            .max_by_key(|node| self.nodes[*node].raft().term())
    }

    pub(super) fn leader(&self) -> usize {
        self.find_leader().expect("cluster should have a leader")
    }

    /// Waits for a leader other than `old`, and returns it.
    pub(super) fn await_successor(&mut self, old: usize) -> usize {
        self.until(|cluster| cluster.find_leader().is_some_and(|new| new != old));
        self.leader()
    }

    /// Waits until a node stops, and returns the reason.
    pub(super) fn await_stop(&mut self, node: usize) -> StopReason {
        self.until(|cluster| cluster.nodes[node].stopped.is_some());
        self.nodes[node].stopped.clone().unwrap()
    }

    fn now(&self) -> Now {
        let monotonic = after(START, self.elapsed);
        let wall = monotonic;
        Now { monotonic, wall }
    }

    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.elapsed + time;
        while self.elapsed < end {
            self.elapsed += TICK;
            let now = self.now();
            let sent = Vec::from_iter(self.nodes.iter_mut().flat_map(|node| node.tick(now)));
            for message in sent.into_iter().filter(|it| !(self.is_dropped)(it)) {
                if let Some(node) = self.nodes.get_mut(message.to.0 as usize - 1) {
                    node.inbox.push(EngineInput::message(message.into()));
                }
            }
        }
    }

    /// Advances the clock until `condition` holds.
    #[track_caller]
    pub(super) fn until(&mut self, mut condition: impl FnMut(&mut Self) -> bool) {
        let deadline = self.elapsed + WAIT_MAX;
        while !condition(self) {
            assert!(self.elapsed < deadline, "timed out after {WAIT_MAX:?}");
            self.pass(TICK);
        }
    }

    #[track_caller]
    pub(super) fn wait<T, E>(&mut self, pending: Pending<T, E>) -> Result<T, E> {
        self.until(|_| pending.is_ready());
        pending.wait()
    }

    #[track_caller]
    pub(super) fn propose(
        &mut self,
        node: usize,
        command: impl Into<M::Command>,
    ) -> Result<M::Response, ProposeError> {
        let pending = self.nodes[node].propose(command);
        self.wait(pending)
    }

    /// Returns a copy of a node's state machine, using a linearizable read.
    #[track_caller]
    pub(super) fn read(&mut self, node: usize) -> Result<M, ReadError> {
        let pending = self.nodes[node].read(M::clone);
        self.wait(pending)
    }

    #[track_caller]
    pub(super) fn change(
        &mut self,
        node: usize,
        change: Change,
    ) -> Result<Membership, MembersError> {
        let pending = self.nodes[node].change(change);
        self.wait(pending)
    }

    pub(super) fn transfer(
        &mut self,
        from: usize,
        to: Option<usize>,
    ) -> Result<ReplicaId, TransferError> {
        let (to, (answer, pending)) = (to.map(id), Responder::new());
        let input = EngineInput::TransferLeadership(TransferRequest { to, answer });
        self.nodes[from].inbox.push(input);
        self.wait(pending)
    }

    pub(super) fn take_snapshot(&mut self, node: usize) -> Result<u64, ReadError> {
        let (answer, pending) = Responder::new();
        self.nodes[node]
            .works
            .push_back(ApplyWork::Snapshot(answer));
        self.wait(pending)
    }
}
