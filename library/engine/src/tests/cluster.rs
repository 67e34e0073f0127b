//! Three engines with a simulated clock, whose state machines take a configurable time per entry.

use little_raft_core::Change;

use super::*;
use crate::event::Event;

pub(super) const ELECTION: Duration = Duration::from_millis(400);
pub(super) const TICK: Duration = Duration::from_millis(1);
pub(super) const FOREVER: Duration = Duration::from_secs(1_000_000);

pub(super) struct Node {
    pub(super) engine: Engine<Nothing>,
    pub(super) applier: Applier<Nothing>,
    /// The time that the state machine takes for the entry at an index.
    pub(super) cost: Box<dyn Fn(u64) -> Duration>,
    /// The time that it takes to commit a batch.
    pub(super) commit_cost: Duration,
    /// Whether messages to this node are dropped.
    pub(super) is_partitioned: bool,
    /// Whether requests to take over leadership are dropped.
    pub(super) ignores_transfers: bool,
    pub(super) events: Vec<Event>,
    storage: MemoryStorage,
    inbox: Vec<EngineInput<Nothing>>,
    works: VecDeque<ApplyWork<Nothing>>,
    /// The time spent on the current slice of work.
    spent: Duration,
}

impl Node {
    fn new(id: u64) -> Self {
        Self::in_directory(id, id)
    }

    /// Restarts the node with an empty data directory.
    pub(super) fn wipe(&mut self) {
        let id = self.engine.raft().config().id.0;
        *self = Self::in_directory(id, 100 + id);
    }

    fn in_directory(id: u64, directory_id: u64) -> Self {
        let (mut config, restored) = initial_state(id);
        config.directory_id = directory_id;
        config.timing.election = ELECTION;
        let storage = MemoryStorage::new();
        let engine = Engine::new(config, EngineConfig::default(), restored, 0, [], START);
        Self {
            engine: engine.expect("config should be valid"),
            applier: applier(Membership::default(), &storage),
            cost: Box::new(|_| Duration::ZERO),
            commit_cost: Duration::ZERO,
            is_partitioned: false,
            ignores_transfers: false,
            events: Vec::new(),
            storage,
            inbox: Vec::new(),
            works: VecDeque::new(),
            spent: Duration::ZERO,
        }
    }

    fn tick(&mut self, now: Now) -> Vec<Message> {
        self.apply();
        for input in self.inbox.drain(..) {
            self.engine.step(now, input);
        }
        self.engine.wake(now);
        let mut outputs = self.engine.take_outputs(now);
        if let Some(work) = outputs.write {
            let flushed = Input::Flushed(work.write.number);
            self.storage
                .append(&[work.write])
                .expect("append should succeed");
            self.inbox.push(EngineInput::Raft(flushed));
            outputs.messages.extend(work.acknowledgement);
        }
        self.works.extend(outputs.apply);
        self.events.extend(outputs.events);
        outputs.ended.wake_all();
        outputs
            .messages
            .into_iter()
            .map(|message| *message)
            .collect()
    }

    /// Runs each slice of work once its simulated duration has elapsed.
    fn apply(&mut self) {
        self.spent += TICK;
        while let Some(work) = self.works.front() {
            let (mut entries, time) = self.next_slice(work);
            if time > self.spent {
                return;
            }
            self.spent -= time;
            let work = self.works.pop_front().expect("queue should not be empty");
            let done = self.applier.run_until(work, &mut || {
                entries = entries.saturating_sub(1);
                entries == 0
            });
            let done = done.expect("batch should apply");
            self.inbox.extend(done.applied.map(EngineInput::Applied));
            if let Some(rest) = done.rest {
                self.works.push_front(rest);
            }
        }
        self.spent = Duration::ZERO;
    }

    /// Returns the number of entries in the next slice, and its duration.
    fn next_slice(&self, work: &ApplyWork<Nothing>) -> (u64, Duration) {
        let ApplyWork::Batch(batch) = work else {
            return (0, Duration::ZERO);
        };
        let (mut entries, mut time) = (0, Duration::ZERO);
        let mut indices = self.applier.applied().index + 1..=batch.apply.last().unwrap_or(0);
        while let Some(index) = indices.next().filter(|_| time < APPLY_SLICE) {
            (entries, time) = (entries + 1, time + (self.cost)(index));
        }
        (entries, time + self.commit_cost)
    }

    pub(super) fn set_cost(&mut self, cost: Duration) {
        self.cost = Box::new(move |_| cost);
    }

    pub(super) fn propose(&mut self) -> Pending<(), ProposeError> {
        let (answer, pending) = Responder::new();
        let submission = Submission::command(Bytes::new(), answer);
        self.inbox.push(EngineInput::Propose(submission));
        pending
    }

    pub(super) fn read(&mut self) -> Pending<u64, ReadError> {
        let (task, pending) = read();
        self.inbox.push(EngineInput::Read(task));
        pending
    }

    pub(super) fn change(&mut self, change: Change) {
        let request = ChangeRequest {
            changes: vec![change],
            expecting: None,
            within: FOREVER,
            awaits_voters: false,
            answer: Responder::new().0,
        };
        self.inbox.push(EngineInput::ChangeMembers(request.into()));
    }
}

pub(super) struct Cluster {
    pub(super) nodes: [Node; 3],
    elapsed: Duration,
}

impl Cluster {
    /// Returns an idle cluster, and the indices in `nodes` of the leader and of one follower.
    pub(super) fn start() -> (Self, usize, usize) {
        let mut cluster = Self {
            nodes: [1, 2, 3].map(Node::new),
            elapsed: Duration::ZERO,
        };
        cluster.pass(5 * ELECTION);
        let leader = cluster.leader();
        (cluster, leader, (leader + 1) % 3)
    }

    pub(super) fn leader(&self) -> usize {
        let leads = |node: &Node| node.engine.raft().state() == State::Leader;
        self.nodes
            .iter()
            .position(leads)
            .expect("cluster should have a leader")
    }

    pub(super) fn set_cost(&mut self, cost: Duration) {
        self.nodes.iter_mut().for_each(|node| node.set_cost(cost));
    }

    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.elapsed + time;
        while self.elapsed < end {
            self.elapsed += TICK;
            let monotonic = after(START, self.elapsed);
            let wall = monotonic;
            let nodes = self.nodes.iter_mut();
            let sent = Vec::from_iter(nodes.flat_map(|node| node.tick(Now { monotonic, wall })));
            for message in sent {
                let node = &mut self.nodes[message.to.0 as usize - 1];
                let is_ignored = node.ignores_transfers && message.body == Body::TimeoutNow;
                if !node.is_partitioned && !is_ignored {
                    node.inbox.push(EngineInput::message(message.into()));
                }
            }
        }
    }
}
