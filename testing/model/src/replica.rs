//! One replica: the core, and a simulated disk that loses unsynced writes in a crash.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use littleraft_core::message::Body;
use littleraft_core::{
    Apply, Change, Config, Entry, Identity, Input, Instant, Leases, MemberId, Membership, Message,
    Now, Raft, ReplicaId, SnapshotMeta, Timing, Write,
};

use crate::disk::Disk;
use crate::state_machine::StateMachine;

/// The settings that all replicas share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SharedConfig {
    pub(crate) timing: Timing,
    pub(crate) leases: Option<Leases>,
}

/// The difference between two successive process ids, which are also the first request numbers.
const PROCESS_STEP: u64 = 1 << 32;
/// The difference between the ids of two successive data directories of a host.
const DIRECTORY_STEP: u64 = 100;

/// Returns the id of a host's first data directory. Hosts are numbered like replicas.
pub(crate) fn directory_id(host: ReplicaId) -> u64 {
    DIRECTORY_STEP + host.0
}

/// Returns the host of a data directory. A wiped host still receives its old directory's messages.
pub(crate) fn host_of(id: MemberId) -> ReplicaId {
    ReplicaId(id.directory_id % DIRECTORY_STEP)
}

#[derive(Clone, Debug)]
pub(crate) struct Replica {
    pub(crate) raft: Raft,
    /// Whether the host was wiped and has not been accepted yet. Its core does not run until then.
    pub(crate) is_joining: bool,
    /// The wiped disks. They count in the invariants, because their replies may still be in
    /// transit.
    wiped: Vec<(MemberId, Arc<Disk>)>,
    /// The time on its clock, in nanoseconds.
    pub(crate) clock: u64,
    pub(crate) durable: Disk,
    /// The unsynced writes, each with the reply that is sent after its sync.
    writes: VecDeque<(Write, Option<Box<Message>>)>,
    /// The log including unsynced writes.
    pub(crate) with_pending: Disk,
    machine: StateMachine,
    /// The newest snapshot, which is durable.
    saved: StateMachine,
    /// The followers to which a snapshot was sent. Each follower maps to the minimum index that the
    /// snapshot had to cover.
    snapshots_sent: BTreeMap<MemberId, u64>,
}

/// The effects of a step on the rest of the model.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) messages: Vec<Message>,
    pub(crate) applied: Vec<Entry>,
    /// The ticket of each read that may be served, and its read index.
    pub(crate) reads: Vec<(u64, u64)>,
    /// The snapshot that replaced the replica's state.
    pub(crate) installed: Option<StateMachine>,
}

impl Replica {
    pub(crate) fn new(
        host: ReplicaId,
        id: ReplicaId,
        initial_members: Membership,
        shared_config: SharedConfig,
    ) -> Self {
        let identity = Identity { cluster: 1, replica: id, directory_id: directory_id(host) };
        let config = Config {
            timing: shared_config.timing,
            leases: shared_config.leases,
            ..Config::new(&identity, PROCESS_STEP)
        };
        let disk = Disk::new(initial_members.clone());
        let machine = StateMachine::new(initial_members);
        Self {
            raft: Raft::new(config, disk.restored(), at(0)).expect("config should be valid"),
            is_joining: false,
            wiped: Vec::new(),
            clock: 0,
            durable: disk.clone(),
            writes: VecDeque::new(),
            with_pending: disk,
            saved: machine.clone(),
            machine,
            snapshots_sent: BTreeMap::new(),
        }
    }

    /// Returns the id of its host, which differs from the replica's only for a second directory.
    pub(crate) fn id(&self) -> ReplicaId {
        host_of(self.member_id())
    }

    pub(crate) fn member_id(&self) -> MemberId {
        self.raft.config().id
    }

    /// Returns the durable contents of all data directories that the host has had.
    pub(crate) fn disks(&self) -> impl Iterator<Item = (MemberId, &Disk)> + Clone {
        let wiped = self.wiped.iter().map(|(id, disk)| (*id, &**disk));
        wiped.chain([(self.member_id(), &self.durable)])
    }

    pub(crate) fn has_replaced_a_voter(&self) -> bool {
        let members = self.raft.membership();
        !self.wiped.is_empty() && members.votes(self.member_id()) && !members.is_joint()
    }

    pub(crate) fn has_pending_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    pub(crate) fn saved_index(&self) -> u64 {
        self.saved.meta.position.index
    }

    /// Returns whether a new snapshot would allow the log to be compacted.
    pub(crate) fn may_compact(&self) -> bool {
        self.machine.meta.position.index > self.raft.base().index
    }

    /// Passes an input to the core and executes all outputs.
    pub(crate) fn step(&mut self, input: Input) -> Effects {
        let mut effects = Effects::default();
        self.step_into(input, &mut effects);
        self.raft.check_invariants();
        effects
    }

    fn step_into(&mut self, input: Input, effects: &mut Effects) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            self.raft.step(at(self.clock), input);
            inputs.extend(self.process_outputs(effects));
        }
    }

    /// Executes the core's outputs, and returns the inputs that report applied entries and stored
    /// snapshots.
    fn process_outputs(&mut self, effects: &mut Effects) -> Vec<Input> {
        let outputs = self.raft.outputs(at(self.clock));
        let messages = outputs.messages.into_iter().map(|message| *message);
        effects.messages.extend(messages);
        let confirmed =
            outputs.reads.into_iter().filter_map(|(ticket, index)| Some((ticket, index.ok()?)));
        effects.reads.extend(confirmed);
        if let Some(write) = outputs.write {
            self.with_pending.persist(&write);
            self.writes.push_back((write, outputs.acknowledgment));
        }
        let mut inputs = Vec::new();
        effects.messages.extend(self.snapshots());
        for (_, chunk) in outputs.chunks {
            self.saved = StateMachine::from_chunk(&chunk);
            inputs.push(Input::SnapshotStored(chunk.base));
        }
        if let Some(base) = outputs.install {
            assert_eq!(base, self.saved.meta, "the last stored snapshot should be installed");
            self.machine = self.saved.clone();
            effects.installed = Some(self.saved.clone());
            let index = base.position.index;
            inputs.push(Input::Applied(index));
        }
        inputs.extend(self.apply(outputs.apply, effects));
        inputs
    }

    /// Returns a snapshot message for each follower that needs a snapshot and has not been sent one
    /// yet.
    fn snapshots(&mut self) -> Vec<Message> {
        let followers = self.raft.followers();
        let needs = followers.filter_map(|follower| Some((follower.id, follower.needs_snapshot?)));
        let needs: BTreeMap<MemberId, u64> = needs.collect();
        let new = needs.iter().filter(|(to, index)| self.snapshots_sent.get(to) != Some(index));
        let snapshot = |to| {
            let chunk = Body::InstallSnapshot(self.machine.chunk().into());
            *self.raft.message(to, chunk)
        };
        let messages = new.map(|(to, _)| snapshot(*to)).collect();
        self.snapshots_sent = needs;
        messages
    }

    fn apply(&mut self, apply: Apply, effects: &mut Effects) -> Option<Input> {
        match apply {
            Apply::Nothing => None,
            Apply::Entries(runs) => {
                let entries = runs.concat();
                let index = entries.last()?.position.index;
                entries.iter().for_each(|entry| self.machine.apply(entry));
                effects.applied.extend(entries.iter().cloned());
                Some(Input::Applied(index))
            }
            Apply::Stored { .. } => unreachable!("all entries are in memory"),
        }
    }

    /// Returns the time until the replica's deadline, in nanoseconds.
    pub(crate) fn nanos_until_deadline(&self) -> u64 {
        let deadline = self.raft.deadline();
        deadline.map_or(u64::MAX, |at| at.as_nanos().saturating_sub(self.clock))
    }

    /// Advances the clock and returns the new fingerprint.
    pub(crate) fn advance_clock(&mut self, elapsed: u64) -> u64 {
        self.clock += elapsed;
        self.raft.step(at(self.clock), Input::HasDiskSpace(true));
        self.fingerprint()
    }

    pub(crate) fn sync(&mut self) -> Option<Effects> {
        let (write, reply) = self.writes.pop_front()?;
        self.durable.persist(&write);
        let number = write.id;
        let mut effects = self.step(Input::Synced(number));
        effects.messages.splice(..0, reply.map(|reply| *reply));
        Some(effects)
    }

    /// Saves a snapshot of the applied state, and compacts the log up to its index.
    pub(crate) fn compact(&mut self) -> Effects {
        self.saved = self.machine.clone();
        let index = self.saved_index();
        self.step(Input::Compact(index))
    }

    /// Adds the new directory of a wiped member. Returns `None` if the core rejects the change.
    pub(crate) fn claim(&mut self, id: MemberId) -> Option<Effects> {
        self.raft.change_membership(at(self.clock), Change::Claim(id)).ok()?;
        Some(self.step(Input::HasDiskSpace(true)))
    }

    pub(crate) fn wipe(&mut self) -> Effects {
        let mut id = self.member_id();
        self.wiped.push((id, Arc::new(self.durable.clone())));
        id.directory_id += DIRECTORY_STEP;
        self.is_joining = true;
        self.durable = Disk::new(Membership::default());
        self.saved = StateMachine::new(Membership::default());
        self.restart(id)
    }

    /// Starts the core of a wiped host, with the committed membership that lists its directory.
    pub(crate) fn accept(&mut self, committed: &SnapshotMeta) -> Effects {
        self.is_joining = false;
        self.durable = Disk::accepted(committed);
        self.saved = StateMachine::new(committed.membership.clone());
        self.restart(self.member_id())
    }

    pub(crate) fn crash(&mut self) -> Effects {
        self.restart(self.member_id())
    }

    fn restart(&mut self, id: MemberId) -> Effects {
        self.writes.clear();
        self.durable.reconcile(&self.saved.meta);
        self.with_pending = self.durable.clone();
        self.machine = self.saved.clone();
        self.snapshots_sent.clear();
        let config = Config {
            id,
            process: self.raft.config().process + PROCESS_STEP,
            ..self.raft.config().clone()
        };
        let restarted = Raft::new(config, self.durable.restored(), at(self.clock));
        self.raft = restarted.expect("config should be valid");
        let mut effects = Effects::default();
        let index = self.machine.meta.position.index;
        self.step_into(Input::Applied(index), &mut effects);
        effects
    }

    /// Returns a hash that is equal for replicas with the same future behavior. It excludes the
    /// random election timeouts, because the model chooses which timer fires.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        if !self.is_joining {
            self.raft.fingerprint(&mut hasher);
        }
        (&self.durable, &self.wiped).hash(&mut hasher);
        (&self.machine, &self.saved, &self.snapshots_sent).hash(&mut hasher);
        for (write, reply) in &self.writes {
            reply.hash(&mut hasher);
            (write.id, write.hard_state).hash(&mut hasher);
            (&write.base, &write.entries).hash(&mut hasher);
        }
        hasher.finish()
    }
}

fn at(clock: u64) -> Now {
    Now { monotonic: Instant::from_nanos(clock), ..Now::default() }
}
