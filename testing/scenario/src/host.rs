//! A simulated host: one replica with its disk, clock and state machine.

use std::collections::{BTreeMap, VecDeque};

use littleraft_core::message::{Body, Content, InstallSnapshot};
use littleraft_core::{
    ClusterTime, Config, Entry, EntryKind, Follower, HardState, Input, Instant, LeaderQuery, LogId,
    MemberId, Membership, Message, Now, Outputs, Raft, Restored, SnapshotMeta, State, Write,
};

/// The durable state.
#[derive(Clone, Default)]
pub struct Disk {
    pub hard_state: HardState,
    pub base: SnapshotMeta,
    pub entries: Vec<Entry>,
}

impl Disk {
    pub fn last(&self) -> LogId {
        let last = self.entries.last().map(|entry| entry.position);
        last.unwrap_or(self.base.position)
    }

    /// Stores what a replica stores when it enters a cluster whose `committed` membership lists it.
    pub fn enter(&mut self, committed: &SnapshotMeta) {
        self.hard_state.lost_up_to = Some(committed.position).filter(|at| *at > self.last());
        self.base.membership = committed.membership.clone();
    }

    pub fn persist(&mut self, write: Write) {
        self.hard_state = write.hard_state;
        if let Some(base) = write.base {
            self.compact_to(*base);
        }
        if let Some(first) = write.entries.first() {
            let first = first.position.index;
            self.entries.retain(|entry| entry.position.index < first);
            assert_eq!(self.last().index + 1, first, "the log on disk has a gap");
            self.entries.extend(write.entries.iter().cloned());
        }
    }

    fn compact_to(&mut self, base: SnapshotMeta) {
        let LogId { index, term } = base.position;
        let is_last_entry = |entry: &Entry| entry.position == LogId::new(index, term);
        if self.entries.iter().any(is_last_entry) {
            self.entries.retain(|entry| entry.position.index > index);
        } else {
            self.entries.clear();
        }
        self.base = base;
    }

    pub fn restored(&self) -> Restored {
        let mut before = self.base.position.term;
        let mut terms = Vec::new();
        for entry in &self.entries {
            if entry.position.term != before {
                before = entry.position.term;
                terms.push(entry.position);
            }
        }
        Restored {
            hard_state: self.hard_state,
            base: self.base.clone(),
            terms,
            last: self.last().index,
            memberships: self.memberships(),
            tail: self.entries.clone(),
        }
    }

    fn memberships(&self) -> Vec<Entry> {
        let is_selected = |entry: &&Entry| entry.kind == EntryKind::Membership;
        self.entries.iter().filter(is_selected).cloned().collect()
    }

    /// Returns the latest membership in the log or the snapshot.
    pub fn membership(&self) -> Membership {
        let in_log = self.entries.iter().rev().find_map(Entry::membership);
        in_log.unwrap_or_else(|| self.base.membership.clone())
    }

    /// Returns whether the disk has this entry or a snapshot that covers it.
    pub fn holds(&self, position: LogId) -> bool {
        let mut entries = self.entries.iter();
        position.index <= self.base.position.index
            || entries.any(|entry| entry.position == position)
    }

    pub fn read(&self, first: u64, last: u64) -> Vec<Entry> {
        let is_selected = |entry: &&Entry| (first..=last).contains(&entry.position.index);
        self.entries.iter().filter(is_selected).cloned().collect()
    }
}

pub struct Host {
    pub config: Config,
    /// `None` after a crash, and while the host is joining.
    pub raft: Option<Raft>,
    /// Whether the host is running, but has no cluster yet.
    pub is_joining: bool,
    pub clock: u64,
    pub disk: Disk,
    /// Writes that are not synced yet, each with the reply to send after its sync.
    pub writes: VecDeque<(Write, Option<Box<Message>>)>,
    /// The most recent acknowledgment whose write has been synced.
    pub acknowledgment: Option<Box<Message>>,
    /// The number of times that the replica has started, including startups with a different disk.
    pub starts: u64,
    pub is_disk_hung: bool,
    /// Whether to postpone taking the outputs after the next input.
    pub postpones_outputs: bool,
    pub is_log_unreadable: bool,
    /// Whether the state machine waits for the `applied` command before it reports progress.
    pub is_slow: bool,
    pub unreported: VecDeque<u64>,
    /// The queries that the state machine has not responded to yet.
    pub queries: VecDeque<LeaderQuery>,
    /// The time at which a snapshot was last sent to each follower that needs a snapshot.
    snapshots_sent: BTreeMap<MemberId, u64>,
    /// The commit index last shown in the transcript.
    pub shown_committed: u64,
}

impl Host {
    pub fn new(config: Config, disk: Disk) -> Self {
        let mut host = Self {
            config,
            raft: None,
            is_joining: false,
            clock: 0,
            disk,
            writes: VecDeque::new(),
            acknowledgment: None,
            starts: 0,
            is_disk_hung: false,
            postpones_outputs: false,
            is_log_unreadable: false,
            is_slow: false,
            unreported: VecDeque::new(),
            queries: VecDeque::new(),
            snapshots_sent: BTreeMap::new(),
            shown_committed: 0,
        };
        host.start();
        host
    }

    pub fn start(&mut self) {
        self.is_joining = self.disk.base.membership.members.is_empty();
        if self.is_joining {
            return;
        }
        let now = self.now();
        let raft = Raft::new(self.config.clone(), self.disk.restored(), now)
            .expect("timeouts should be valid");
        self.shown_committed = raft.commit_index();
        self.raft = Some(raft);
        self.starts += 1;
    }

    /// Returns the proposal number prefix of the current process.
    pub fn prefix(&self) -> u64 {
        let id = self.config.id;
        (id.replica.0 << 16) + ((id.directory_id % 256) << 8) + self.starts
    }

    pub fn crash(&mut self) {
        self.raft = None;
        self.is_joining = false;
        self.writes.clear();
        self.snapshots_sent.clear();
        self.unreported.clear();
        self.queries.clear();
        self.postpones_outputs = false;
    }

    pub fn now(&self) -> Now {
        Now {
            monotonic: Instant::from_nanos(self.clock),
            cluster: ClusterTime::from_nanos(1_000_000_000 + self.clock),
        }
    }

    pub fn raft(&self) -> &Raft {
        self.raft.as_ref().expect("replica should be running")
    }

    pub fn is_leader(&self) -> bool {
        self.raft.as_ref().map(Raft::state) == Some(State::Leader)
    }

    pub fn step(&mut self, input: Input) {
        let now = self.now();
        if let Some(raft) = &mut self.raft {
            raft.step(now, input);
        }
    }

    pub fn outputs(&mut self) -> Outputs {
        let now = self.now();
        match &mut self.raft {
            Some(raft) => raft.outputs(now),
            None => Outputs::default(),
        }
    }

    /// Returns the input that reports `index` as applied, or queues the report if the state machine
    /// is slow.
    pub fn report_applied(&mut self, index: u64) -> Option<Input> {
        if self.is_slow {
            self.unreported.push_back(index);
            return None;
        }
        Some(Input::Applied(index))
    }

    /// Returns the contents that the disk will have after all pending writes.
    pub fn disk_after_writes(&self) -> Disk {
        let mut disk = self.disk.clone();
        for (write, _) in &self.writes {
            disk.persist(write.clone());
        }
        disk
    }

    pub fn sync(&mut self, count: usize) {
        for _ in 0..count {
            let Some((write, reply)) = self.writes.pop_front() else {
                return;
            };
            let number = write.id;
            self.disk.persist(write);
            self.acknowledgment = reply.or(self.acknowledgment.take());
            self.step(Input::Synced(number));
        }
    }

    /// Returns a single-chunk snapshot for each follower that needs one. Snapshots are resent after
    /// an election timeout.
    pub fn snapshots_due(&mut self) -> Vec<Message> {
        let now = self.clock;
        let timeout = self.config.timing.election.as_nanos() as u64;
        let followers: Vec<Follower> = self.raft().followers().collect();
        let needs_snapshot = |id: &MemberId| {
            let mut lagging = followers.iter().filter(|follower| follower.needs_snapshot.is_some());
            lagging.any(|follower| follower.id == *id)
        };
        self.snapshots_sent.retain(|id, _| needs_snapshot(id));
        let mut due = Vec::new();
        for (id, index) in
            followers.iter().filter_map(|follower| Some((follower.id, follower.needs_snapshot?)))
        {
            let sent = self.snapshots_sent.get(&id);
            if sent.is_none_or(|sent| now >= sent + timeout) {
                self.snapshots_sent.insert(id, now);
                let snapshot = Body::InstallSnapshot(self.snapshot(index).into());
                due.push(*self.raft().message(id, snapshot));
            }
        }
        due
    }

    fn snapshot(&self, index: u64) -> InstallSnapshot {
        let Disk { mut base, entries, .. } = self.disk_after_writes();
        for covered in entries.iter().filter(|entry| entry.position.index <= index) {
            base.advance_to(covered.position);
            base.membership = covered.membership().unwrap_or(base.membership);
        }
        InstallSnapshot {
            rpc_id: 0,
            base,
            content: Content::Streamed(0),
            offset: 0,
            data: "a state".into(),
            done: true,
        }
    }
}
