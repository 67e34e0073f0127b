//! Invariant checks that run after each step of a replica, one invariant per file. They are
//! implemented independently of the code under test.

mod availability;
mod changes;
mod committed;
mod coverage_points;
mod durability;
mod election;
mod image;
mod leading;
mod matching;
mod persistence;
mod quorum;
mod restart;
mod witnesses;

use std::collections::BTreeMap;

use littleraft::cluster::Message;
use littleraft::storage::Write;
use littleraft_core::{Entry, Membership, Raft, ReplicaId};

use self::changes::Changes;
use self::committed::Committed;
use self::coverage_points::CoveragePoints;
pub(super) use self::coverage_points::SITUATIONS;
use self::election::Election;
pub(super) use self::image::{Durable, LogImage, RecordingStorage};
use self::leading::Leading;
use self::matching::Matching;
use crate::report::Violation;

/// The state that the checks track for each replica.
#[derive(Debug, Default)]
struct ReplicaModel {
    /// The incarnation number.
    incarnation: u64,
    /// The ID of the data directory that the cluster expects. A replica that starts with a
    /// different directory ID has lost its data.
    directory_id: u64,
    is_witness: bool,
    durable: Durable,
    /// The log including writes that are not yet durable.
    logical: LogImage,
    /// The time at which the process last resumed after a pause.
    awake_since: u64,
    /// Whether its disk may have lost data.
    is_lost: bool,
    /// Whether a different data directory used this replica ID before.
    is_successor: bool,
    /// Whether the replica has not taken a step since it started.
    is_new: bool,
}

/// One step of a replica.
pub(super) struct Step<'a> {
    pub(super) now: u64,
    pub(super) id: ReplicaId,
    pub(super) raft: &'a Raft,
    pub(super) sends: &'a [Message],
    pub(super) write: Option<&'a Write>,
}

/// All checks of one run.
#[derive(Debug, Default)]
pub(super) struct Checks {
    replicas: BTreeMap<ReplicaId, ReplicaModel>,
    election: Election,
    matching: Matching,
    changes: Changes,
    committed: Committed,
    leading: Leading,
    /// Whether any number of disks may be lost or exchanged. This disables the checks that model a
    /// single data directory for each replica.
    has_disk_faults: bool,
    /// Whether a clone of a replica has run.
    has_clone: bool,
    /// Coverage counters. They do not check anything.
    coverage_points: CoveragePoints,
    steps: u64,
}

impl Checks {
    pub(super) fn new(has_disk_faults: bool) -> Self {
        Self {
            has_disk_faults,
            ..Self::default()
        }
    }

    /// Returns the highest index in any log.
    pub(super) fn longest_log(&self) -> u64 {
        let logs = self.replicas.values().map(|replica| &replica.logical);
        logs.map(|log| log.last().index).max().unwrap_or(0)
    }

    /// Returns the latest timestamp of any entry in any log.
    pub(super) fn newest_time(&self) -> u64 {
        self.matching.newest_time()
    }

    /// Adds a replica, and returns the handle through which its storage records durable writes.
    pub(super) fn add_replica(&mut self, id: u64, directory_id: u64, is_witness: bool) -> Durable {
        let known = ReplicaModel {
            directory_id,
            is_witness,
            ..ReplicaModel::default()
        };
        let durable = known.durable.clone();
        self.replicas.insert(ReplicaId(id), known);
        durable
    }

    /// Records that a replica has started from the log on its disk.
    pub(super) fn started(&mut self, id: u64) {
        self.leading.started(ReplicaId(id));
        if let Some(known) = self.replicas.get_mut(&ReplicaId(id)) {
            known.incarnation += 1;
            let log = known.durable.look().clone();
            self.coverage_points
                .started(ReplicaId(id), &known.logical, &log);
            known.logical = log;
            known.is_new = true;
            self.changes.restored(&known.logical);
        }
    }

    /// Records that a process has resumed after a pause.
    pub(super) fn resumed(&mut self, id: u64, now: u64) {
        if let Some(known) = self.replicas.get_mut(&ReplicaId(id)) {
            known.awake_since = now;
        }
    }

    /// Records that a clone of a replica has started. Leaders then receive messages from both the
    /// original and the clone, and reset the replica's progress whenever the sender changes.
    pub(super) fn begin_clone(&mut self) {
        self.has_clone = true;
    }

    /// Records that a replica's disk was wiped or corrupted.
    pub(super) fn lose(&mut self, id: u64) {
        if let Some(known) = self.replicas.get_mut(&ReplicaId(id)) {
            known.is_lost = true;
        }
    }

    /// Records that a replica with an intact log has recovered its state.
    pub(super) fn regain(&mut self, id: u64) {
        if let Some(known) = self.replicas.get_mut(&ReplicaId(id)) {
            known.is_lost = false;
        }
    }

    /// Returns whether the cluster may depend on data that this replica has lost.
    pub(super) fn is_lost(&self, id: u64) -> bool {
        self.replicas
            .get(&ReplicaId(id))
            .is_some_and(|replica| replica.is_lost)
    }

    /// Returns whether this replica has ever lost its data, so that it may need to be re-admitted.
    pub(super) fn has_lost_directory(&self, id: u64) -> bool {
        let replica = self.replicas.get(&ReplicaId(id));
        replica.is_none_or(|replica| replica.is_lost || replica.is_successor)
    }

    /// Records that the cluster has re-admitted a replica with a new data directory.
    pub(super) fn readmitted(&mut self, id: u64, directory_id: u64) {
        let known = self.replicas.get_mut(&ReplicaId(id));
        if let Some(known) = known.filter(|replica| replica.directory_id != directory_id) {
            (known.directory_id, known.is_lost) = (directory_id, false);
            known.is_successor = true;
            self.leading.readmitted(ReplicaId(id));
        }
    }

    /// Records that all replicas except this one are lost. If the lost replicas restart later, they
    /// are no longer part of this replica's cluster.
    pub(super) fn recovered(&mut self, id: u64) {
        // In the disk-fault mode, the other replicas are added again.
        let keeps_others = self.has_disk_faults;
        self.replicas
            .retain(|other, _| other.0 == id || keeps_others);
        self.changes.recovered();
    }

    /// Returns the highest index that any replica has committed.
    pub(super) fn committed(&self) -> u64 {
        self.committed.last()
    }

    /// Records the delivery of a message.
    pub(super) fn arrives(&mut self, now: u64, message: &Message) {
        let sender = self.replicas.get(&message.from);
        if sender.is_some_and(|replica| replica.directory_id == message.from_directory_id) {
            let recipient = self.replicas.get(&message.to);
            let members = recipient.map(|replica| replica.logical.membership());
            let is_known =
                members.is_some_and(|membership| membership.member(message.from).is_some());
            self.leading.received(now, message, is_known);
            self.coverage_points.arrives(message);
        }
    }

    /// Records the step of a replica of another cluster, without checking it.
    pub(super) fn skip(&mut self, step: &Step<'_>) {
        if let Some((known, write)) = self.replicas.get_mut(&step.id).zip(step.write) {
            known.logical.take(write);
        }
    }

    /// Checks a replica after a step.
    pub(super) fn stepped(&mut self, step: &Step<'_>) -> Result<(), Violation> {
        if !self.replicas.contains_key(&step.id) {
            return Ok(());
        }
        if !self.has_disk_faults {
            self.check_dropped(step)?;
        }
        let known = self
            .replicas
            .get_mut(&step.id)
            .expect("replica should be known");
        step.raft.check_invariants();
        // A single step can commit entries and then change the membership, so an entry may have
        // been committed under either the previous membership or a new membership.
        let mut members = Vec::new();
        if step.raft.committed() > self.committed.last() {
            members.push(known.logical.membership().clone());
        }
        self.coverage_points.writes(step, known);
        if let Some(write) = step.write {
            persistence::check_vote(step, known.logical.hard, write.hard_state)?;
            self.matching.written(step, &known.logical, write)?;
            known.logical.take(write);
            members.extend(write.entries.iter().filter_map(Entry::membership));
        }
        let is_new = std::mem::take(&mut known.is_new);
        let known = &self.replicas[&step.id];
        persistence::check(step.sends, &known.durable.look())?;
        self.election.voted(step.sends);
        if self.election.is_new_leader(step, known)? {
            self.committed.leader_is_complete(step)?;
        }
        for position in self.committed.advanced(step, known.incarnation)? {
            if !self.has_disk_faults {
                durability::check(&self.replicas, &members, position)?;
            }
            if self.changes.committed(position) {
                let what = "joint membership committed";
                self.coverage_points.reached.push(what);
            }
            self.coverage_points.committed(step, position);
        }
        self.changes
            .stepped(step, &known.logical, &self.committed)?;
        if !self.has_clone && !self.has_disk_faults {
            self.leading.stepped(step, known)?;
        }
        self.coverage_points.stepped(step);
        self.steps += 1;
        if is_new || self.steps.is_multiple_of(512) {
            matching::check_whole(step, &known.logical)?;
        }
        Ok(())
    }

    /// Checks the acknowledgment that is sent immediately after a sync.
    pub(super) fn flushed(&self, id: ReplicaId, sends: &[Message]) -> Result<(), Violation> {
        let Some(known) = self.replicas.get(&id) else {
            return Ok(());
        };
        let disk = known.durable.look();
        // Skip the check if the term on disk has advanced, because entries from the leader of the
        // later term may have overwritten the acknowledged entries in the same sync.
        if sends.iter().all(|reply| reply.term < disk.hard.term) {
            Ok(())
        } else {
            persistence::check(sends, &disk)
        }
    }

    /// Returns the coverage points reached since the last call.
    pub(super) fn reached(&mut self) -> Vec<&'static str> {
        std::mem::take(&mut self.coverage_points.reached)
    }

    /// Returns the newest committed membership.
    pub(super) fn members(&self) -> &Membership {
        self.changes.newest()
    }
}
