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

use littleraft_core::{Entry, MemberId, Membership, Message, Raft, ReplicaId, Write};

use self::changes::Changes;
use self::committed::Committed;
use self::coverage_points::CoveragePoints;
pub(crate) use self::coverage_points::RAFT_POINTS;
use self::election::Election;
pub(crate) use self::image::{Durable, LogImage};
use self::leading::Leading;
use self::matching::Matching;
use crate::report::Violation;

/// The number of steps between two comparisons of all terms in a log, which are slow.
const TERMS_CHECK_INTERVAL: u64 = 512;

/// The state that the checks track for each replica.
#[derive(Debug)]
struct ReplicaModel {
    /// The incarnation number.
    incarnation: u64,
    /// The data directory on which the replica last ran.
    id: MemberId,
    process: u64,
    is_witness: bool,
    durable: Durable,
    /// The log including writes that are not yet durable.
    logical: LogImage,
    /// The time at which the process last resumed after a pause.
    awake_since: u64,
    /// Whether its disk may have lost data.
    is_lost: bool,
    /// Whether the replica has not taken a step since it started.
    is_new: bool,
}

/// One step of a replica.
pub(crate) struct Step<'a> {
    pub(crate) now: u64,
    pub(crate) id: ReplicaId,
    pub(crate) raft: &'a Raft,
    pub(crate) sends: &'a [Message],
    pub(crate) write: Option<&'a Write>,
}

/// All checks of one cluster.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    replicas: BTreeMap<ReplicaId, ReplicaModel>,
    /// The last log of each data directory that has been replaced.
    former: BTreeMap<MemberId, LogImage>,
    election: Election,
    matching: Matching,
    changes: Changes,
    committed: Committed,
    leading: Leading,
    /// Whether any number of disks may be lost or exchanged. This disables the checks that model a
    /// single data directory for each replica.
    has_disk_faults: bool,
    /// Coverage counters. They do not check anything.
    coverage_points: CoveragePoints,
    steps: u64,
}

impl Checks {
    pub(crate) fn new(has_disk_faults: bool) -> Self {
        Self { has_disk_faults, ..Self::default() }
    }

    /// Returns the highest index in any log.
    pub(crate) fn longest_log(&self) -> u64 {
        let logs = self.replicas.values().map(|replica| &replica.logical);
        logs.map(|log| log.last().index).max().unwrap_or(0)
    }

    /// Returns the latest timestamp of any entry in any log.
    pub(crate) fn newest_time(&self) -> u64 {
        self.matching.newest_time()
    }

    /// Returns the model of a data directory, if it is the last one on which its replica ran.
    fn model(&self, id: MemberId) -> Option<&ReplicaModel> {
        self.replicas.get(&id.replica).filter(|replica| replica.id == id)
    }

    /// Records that a replica has started from the log on its disk.
    pub(crate) fn record_start(&mut self, raft: &Raft, incarnation: u64, durable: &Durable) {
        let id = raft.config().id;
        let log = durable.log().clone();
        if self.replicas.is_empty() {
            self.committed.set_initial(log.last());
        }
        let mut before = self.replicas.remove(&id.replica);
        if let Some(former) = before.take_if(|replica| replica.id != id) {
            self.former.insert(former.id, former.logical);
        }
        let logical = before.as_ref().map_or(&log, |replica| &replica.logical);
        self.coverage_points.record_start(id.replica, logical, &log);
        self.changes.record_start(&log);
        let replica = ReplicaModel {
            incarnation,
            id,
            process: raft.config().process,
            is_witness: raft.config().witness,
            durable: durable.clone(),
            logical: log,
            awake_since: 0,
            is_lost: before.is_some_and(|replica| replica.is_lost),
            is_new: true,
        };
        self.replicas.insert(id.replica, replica);
    }

    /// Records that a process has resumed after a pause.
    pub(crate) fn record_resume(&mut self, id: u64, now: u64) {
        if let Some(replica) = self.replicas.get_mut(&ReplicaId(id)) {
            replica.awake_since = now;
        }
    }

    /// Records that a replica's disk was wiped or corrupted.
    pub(crate) fn record_loss(&mut self, id: u64) {
        if let Some(replica) = self.replicas.get_mut(&ReplicaId(id)) {
            replica.is_lost = true;
        }
    }

    /// Records that a replica with an intact log has recovered its state.
    pub(crate) fn record_repair(&mut self, id: u64) {
        if let Some(replica) = self.replicas.get_mut(&ReplicaId(id)) {
            replica.is_lost = false;
        }
    }

    /// Returns whether the cluster may depend on data that this replica has lost.
    pub(crate) fn is_lost(&self, id: u64) -> bool {
        self.replicas.get(&ReplicaId(id)).is_some_and(|replica| replica.is_lost)
    }

    /// Returns whether any committed membership lists this data directory.
    pub(crate) fn has_admitted(&self, id: MemberId) -> bool {
        self.changes.has_admitted(id)
    }

    /// Returns whether a committed membership has removed this data directory after its admission.
    pub(crate) fn has_removed(&self, id: MemberId) -> bool {
        self.changes.has_removed(id)
    }

    /// Records that all replicas except this one are lost. If the lost replicas restart later, they
    /// are no longer part of this replica's cluster.
    pub(crate) fn record_quorum_recovery(&mut self, id: u64) {
        self.replicas.retain(|other, _| other.0 == id);
    }

    /// Returns the highest index that any replica has committed.
    pub(crate) fn committed(&self) -> u64 {
        self.committed.last_index()
    }

    /// Records the delivery of a message.
    pub(crate) fn record_message(&mut self, now: u64, message: &Message) {
        let is_for_predecessor = self.model(message.to).is_none();
        if is_for_predecessor {
            let is_lost = self.former.contains_key(&message.to);
            return self.coverage_points.reach_if(is_lost, "message for a lost directory received");
        }
        let sender = self.model(message.from);
        let is_earlier = sender.is_some_and(|replica| replica.process != message.process);
        self.coverage_points.reach_if(is_earlier, "message from an earlier process received");
        self.leading.record_message(now, message);
        self.coverage_points.record_message(message);
    }

    /// Checks a replica after a step.
    pub(crate) fn check_step(&mut self, step: &Step<'_>) -> Result<(), Violation> {
        if !self.has_disk_faults {
            self.check_dropped(step)?;
        }
        let replica = self.replicas.get_mut(&step.id).expect("replica should be known");
        step.raft.check_invariants();
        // A single step can commit entries and then change the membership, so an entry may have
        // been committed under either the previous membership or a new membership.
        let mut members = Vec::new();
        if step.raft.commit_index() > self.committed.last_index() {
            members.push(replica.logical.membership().clone());
        }
        self.coverage_points.record_write(step, replica);
        if let Some(write) = step.write {
            election::check_vote(step.id, replica.logical.hard_state, write.hard_state)?;
            self.matching.check_write(step, &replica.logical, write)?;
            replica.logical.apply(write);
            members.extend(write.entries.iter().filter_map(Entry::membership));
        }
        let is_new = std::mem::take(&mut replica.is_new);
        let replica = &self.replicas[&step.id];
        persistence::check(step.sends, &replica.durable.log())?;
        self.election.record_votes(step.sends);
        if self.election.check_leader(step, replica)? {
            self.committed.check_leader_completeness(step)?;
        }
        for position in self.committed.check_commits(step, replica.incarnation)? {
            if !self.has_disk_faults {
                self.check_durable(&members, position)?;
            }
            if let Some(before) = self.changes.record_commit(position) {
                self.coverage_points.record_change(&before, self.changes.newest());
            }
            self.coverage_points.record_commit(step, position);
        }
        self.changes.check_step(step, &replica.logical, &self.committed)?;
        if !self.has_disk_faults {
            self.leading.check_step(step, replica)?;
        }
        self.coverage_points.record_step(step);
        self.steps += 1;
        if is_new || self.steps.is_multiple_of(TERMS_CHECK_INTERVAL) {
            matching::check_terms(step, &replica.logical)?;
        }
        Ok(())
    }

    /// Checks the acknowledgment that is sent immediately after a sync.
    pub(crate) fn check_sync(&self, id: ReplicaId, sends: &[Message]) -> Result<(), Violation> {
        let Some(replica) = self.replicas.get(&id) else {
            return Ok(());
        };
        let disk = replica.durable.log();
        // Skip the check if the term on disk has advanced, because entries from the leader of the
        // later term may have overwritten the acknowledged entries in the same sync.
        if sends.iter().all(|reply| reply.term < disk.hard_state.current_term) {
            Ok(())
        } else {
            persistence::check(sends, &disk)
        }
    }

    /// Returns the coverage points reached since the last call.
    pub(crate) fn take_reached(&mut self) -> Vec<&'static str> {
        std::mem::take(&mut self.coverage_points.reached)
    }

    /// Returns the newest committed membership, which is empty until the cluster exists.
    pub(crate) fn members(&self) -> &Membership {
        self.changes.newest()
    }
}
