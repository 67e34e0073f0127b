//! A cluster of engines with a simulated clock and network.
//!
//! A node is identified by its index in [`Cluster::nodes`]. The methods of [`Node`] only submit a
//! request, whereas those of [`Cluster`] also advance the clock until the request completes.

use littleraft_core::Change;

use super::journal::Journal;
use super::node::Node;
use super::*;
use crate::error::{MembersError, StartError, TransferError};
use crate::identity::settings_hash;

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

/// Returns the first membership of a cluster. Each directory id is `cluster` times the replica id.
pub(super) fn first_membership(cluster: u64, count: usize) -> SnapshotMeta {
    let member = |node| Member {
        directory_id: Some(cluster * id(node).0),
        ..voter(node)
    };
    let members = Vec::from_iter((0..count).map(member));
    let membership = Membership {
        cluster,
        settings_hash: settings_hash(0, &members),
        ..Membership::initial(members)
    };
    SnapshotMeta {
        membership,
        ..SnapshotMeta::default()
    }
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
    is_dropped: Box<dyn Fn(&Message) -> bool>,
    /// The additional latency of a message.
    pub(super) delay: Box<dyn FnMut(&Message) -> Duration>,
    /// The arrival time and the address of each delayed message.
    in_transit: Vec<(Duration, String, Box<Message>)>,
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
            is_dropped: Box::new(|_| false),
            delay: Box::new(|_| Duration::ZERO),
            in_transit: Vec::new(),
        };
        adjust(&mut cluster.settings);
        (0..count).for_each(|_| _ = cluster.add_node());
        let first = first_membership(1, count);
        (0..count).for_each(|node| cluster.enter(node, &first));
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

    /// Starts the next node, which joins once it has been added.
    pub(super) fn add_node(&mut self) -> usize {
        let node = self.nodes.len();
        self.nodes.push(self.empty_node(node, id(node).0));
        node
    }

    /// Restarts a node from its storage. It does not need to be stopped first.
    pub(super) fn restart(&mut self, node: usize) -> Result<(), StartError> {
        self.nodes[node] = self.reopen(&self.nodes[node], &SnapshotMeta::default())?;
        Ok(())
    }

    /// Restarts a node with an empty data directory, and returns the old node.
    pub(super) fn wipe(&mut self, node: usize, directory_id: u64) -> Node<M> {
        let empty = self.empty_node(node, directory_id);
        std::mem::replace(&mut self.nodes[node], empty)
    }

    /// Makes a joining node enter a cluster.
    pub(super) fn enter(&mut self, node: usize, admitted: &SnapshotMeta) {
        let mut member = self
            .reopen(&self.nodes[node], admitted)
            .expect("node should start");
        member.inbox.append(&mut self.nodes[node].inbox);
        self.nodes[node] = member;
    }

    fn empty_node(&self, node: usize, directory_id: u64) -> Node<M> {
        let (id, address) = (MemberId::new(id(node), directory_id), voter(node).address);
        let (storage, none) = (MemoryStorage::new(), SnapshotMeta::default());
        let started = Node::start(id, address, storage, &none, &self.settings, self.now());
        started.expect("node should start")
    }

    fn reopen(&self, node: &Node<M>, admitted: &SnapshotMeta) -> Result<Node<M>, StartError> {
        let (address, storage) = (node.address.clone(), node.storage.clone());
        Node::start(
            node.id(),
            address,
            storage,
            admitted,
            &self.settings,
            self.now(),
        )
    }

    /// Takes the next step in the admission of a joining node, in place of the join protocol.
    fn admit(&mut self, node: usize) {
        let Some(leader) = self.find_leader() else {
            return;
        };
        let (id, now) = (self.nodes[node].id(), self.now());
        let engine = &mut self.nodes[leader].engine;
        let committed = engine.raft().committed_membership();
        if committed.membership.contains(id) {
            self.enter(node, &committed);
        } else if !engine.raft().membership().contains(id) {
            // A rejected claim is repeated at the next tick.
            _ = engine.raft.change_membership(now, Change::Claim(id));
        }
    }

    /// Drops the messages that match `filter`, which replaces the previous filter.
    pub(super) fn drop_messages(&mut self, filter: impl Fn(&Message) -> bool + 'static) {
        self.is_dropped = Box::new(filter);
    }

    pub(super) fn isolate(&mut self, node: usize) {
        self.drop_messages(move |message| {
            [message.from.replica, message.to.replica].contains(&id(node))
        });
    }

    pub(super) fn heal(&mut self) {
        self.drop_messages(|_| false);
    }

    pub(super) fn set_cost(&mut self, cost: Duration) {
        self.nodes.iter_mut().for_each(|node| node.set_cost(cost));
    }

    /// Returns the running leader with the highest term.
    pub(super) fn find_leader(&self) -> Option<usize> {
        let running = (0..self.nodes.len()).filter(|node| self.nodes[*node].is_running());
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
            for (address, message) in sent.into_iter().filter(|it| !(self.is_dropped)(&it.1)) {
                let arrival = self.elapsed + (self.delay)(&message);
                self.in_transit.push((arrival, address, message));
            }
            self.in_transit.sort_by_key(|(arrival, ..)| *arrival);
            let due = self
                .in_transit
                .partition_point(|(arrival, ..)| *arrival <= self.elapsed);
            for (_, address, message) in self.in_transit.drain(..due) {
                let mut running = self.nodes.iter_mut().filter(|node| node.is_running());
                if let Some(node) = running.find(|node| node.address == address) {
                    node.inbox.push(EngineInput::message(message));
                }
            }
            for node in 0..self.nodes.len() {
                if self.nodes[node].is_joining() {
                    self.admit(node);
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
