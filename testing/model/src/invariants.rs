//! The global history of a run, and the invariants that are checked after every step.

use std::collections::{BTreeMap, BTreeSet};

use littleraft_core::{Entry, EntryKind, LogId, MemberId, Raft, ReplicaId, SnapshotMeta, State};

use crate::disk::Disk;
use crate::quorum::{has_quorum, is_voter};
use crate::reads::Reads;
use crate::replica::{Effects, Replica};
use crate::state_machine::StateMachine;

/// A violated invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Invariant {
    /// Two leaders were elected in one term (Raft §5.2).
    ElectionSafety,
    /// Two logs have the same entry at an index, but differ before it (Raft §5.3).
    LogMatching,
    /// A replica that is missing a committed entry is the leader, or could be elected given the
    /// logs on disk (Raft §5.4).
    LeaderCompleteness,
    /// Two different entries were committed at one index, or a replica's commit index decreased.
    Committed,
    /// A committed entry is not on the disks of a majority.
    Durability,
    /// Two replicas applied different entries at one index, or a replica skipped an index (Raft
    /// §5.4.3).
    StateMachineSafety,
    /// A read missed an entry that was already committed when the read was requested, or observed
    /// an uncommitted entry (thesis §6.4).
    Reads,
    /// A snapshot or the base of a log differs from the committed entries up to its index (Raft
    /// §7).
    Snapshots,
    /// An assertion in the core failed.
    Panic,
}

impl Invariant {
    /// All invariants, with their names.
    pub const ALL: [(Self, &'static str); 9] = [
        (Self::ElectionSafety, "election safety"),
        (Self::LogMatching, "log matching"),
        (Self::LeaderCompleteness, "leader completeness"),
        (Self::Committed, "committed"),
        (Self::Durability, "durability"),
        (Self::StateMachineSafety, "state machine safety"),
        (Self::Reads, "freshness of reads"),
        (Self::Snapshots, "snapshots"),
        (Self::Panic, "no panic"),
    ];
}

pub(crate) fn ensure(holds: bool, otherwise: Invariant) -> Result<(), Invariant> {
    if holds { Ok(()) } else { Err(otherwise) }
}

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Commit {
    entry: Entry,
    /// The lowest term in which any replica marked the entry as committed.
    committed_in: u64,
}

/// The indexes that a replica has reached in its current process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Progress {
    applied: u64,
    committed: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct History {
    /// The leader of each term, and its process id.
    pub(crate) leaders: BTreeMap<u64, (ReplicaId, u64)>,
    committed: Vec<Commit>,
    progress: BTreeMap<ReplicaId, Progress>,
    pub(crate) reads: Reads,
    pub(crate) has_installed: bool,
}

impl History {
    pub(crate) fn has_command(&self) -> bool {
        let mut kinds = self.committed.iter().map(|commit| commit.entry.kind);
        kinds.any(|kind| kind == EntryKind::Command)
    }

    pub(crate) fn committed_terms(&self) -> usize {
        let terms: BTreeSet<u64> =
            self.committed.iter().map(|commit| commit.entry.position.term).collect();
        terms.len()
    }

    pub(crate) fn has_change(&self) -> bool {
        let newest = self.committed.iter().rev().find_map(|commit| commit.entry.membership());
        newest.is_some_and(|newest| newest.version > 2 && !newest.is_joint())
    }

    /// Resets the progress of a replica that crashed. The replica restarts from its snapshot at
    /// index `saved`.
    pub(crate) fn record_crash(&mut self, id: ReplicaId, saved: u64) {
        self.progress.insert(id, Progress { applied: saved, committed: 0 });
        self.reads.record_crash(id);
    }

    /// Records that a client requested a read.
    pub(crate) fn record_read(&mut self, ticket: u64, at: ReplicaId) {
        self.reads.record_request(ticket, at, self.committed.len() as u64);
    }

    /// Checks all invariants after a step of `replica`.
    pub(crate) fn check_step<'a>(
        &mut self,
        replica: &Replica,
        all: impl Iterator<Item = &'a Replica> + Clone,
        effects: &Effects,
    ) -> Result<(), Invariant> {
        let raft = &replica.raft;
        let others = all.clone().filter(|other| other.id() != replica.id());
        for other in others {
            check_log_matching(&replica.with_pending, &other.with_pending)?;
        }
        self.check_leader(replica)?;
        let disks = all.flat_map(Replica::disks);
        for position in self.check_commits(replica)? {
            check_durable(position, raft, disks.clone())?;
            for (id, disk) in disks.clone().filter(|(_, disk)| !disk.holds(position)) {
                let is_safe = !is_electable(disk, id, disks.clone());
                ensure(is_safe, Invariant::LeaderCompleteness)?;
            }
        }
        self.check_base(replica)?;
        self.check_install(replica.id(), effects.installed.as_ref())?;
        self.check_applied(replica.id(), &effects.applied)?;
        let committed = self.committed.len() as u64;
        self.reads.check_results(replica, &effects.reads, committed)
    }

    fn check_leader(&mut self, replica: &Replica) -> Result<(), Invariant> {
        let raft = &replica.raft;
        if raft.state() != State::Leader {
            return Ok(());
        }
        let leader = (replica.id(), raft.config().process);
        let first = *self.leaders.entry(raft.term()).or_insert(leader);
        ensure(first == leader, Invariant::ElectionSafety)?;
        let earlier = self.committed.iter().filter(|commit| commit.committed_in < raft.term());
        let mut earlier = earlier.map(|commit| commit.entry.position);
        let base_index = raft.base().index;
        let has = |position: LogId| {
            position.index < base_index || raft.term_at(position.index) == Some(position.term)
        };
        ensure(earlier.all(has), Invariant::LeaderCompleteness)
    }

    /// Checks the entries that a replica has committed since its last step. Returns the positions
    /// of those that it is the first to commit.
    fn check_commits(&mut self, replica: &Replica) -> Result<Vec<LogId>, Invariant> {
        let raft = &replica.raft;
        let seen = &mut self.progress.entry(replica.id()).or_default().committed;
        ensure(raft.commit_index() >= *seen, Invariant::Committed)?;
        let before = std::mem::replace(seen, raft.commit_index());
        let mut new = Vec::new();
        for index in before + 1..=raft.commit_index() {
            // `check_base` checks the start of the log.
            if index <= raft.base().index && index <= self.committed.len() as u64 {
                continue;
            }
            let term = raft.term_at(index);
            let entry = replica.with_pending.entry(index).ok_or(Invariant::Committed)?;
            ensure(term == Some(entry.position.term), Invariant::Committed)?;
            let Some(commit) = self.committed.get_mut(index as usize - 1) else {
                self.committed.push(Commit { entry: entry.clone(), committed_in: raft.term() });
                new.push(entry.position);
                continue;
            };
            commit.committed_in = commit.committed_in.min(raft.term());
            ensure(commit.entry == *entry, Invariant::Committed)?;
        }
        Ok(new)
    }

    /// Checks that the log's base is a committed entry, and that the base has the membership that
    /// was in effect at that position.
    fn check_base(&self, replica: &Replica) -> Result<(), Invariant> {
        let base = &replica.with_pending.base;
        match base.position.index {
            0 => Ok(()),
            _ => self.check_snapshot(base),
        }
    }

    fn check_snapshot(&self, base: &SnapshotMeta) -> Result<(), Invariant> {
        let prefix = self.committed.get(..base.position.index as usize);
        let prefix = prefix.ok_or(Invariant::Snapshots)?;
        let last = prefix.last().map(|commit| commit.entry.position);
        ensure(last == Some(base.position), Invariant::Snapshots)?;
        let newest = prefix.iter().rev().find_map(|commit| commit.entry.membership());
        let is_same = newest.is_none_or(|newest| newest == base.membership);
        ensure(is_same, Invariant::Snapshots)
    }

    /// Checks that an installed snapshot contains exactly the committed entries up to its index.
    fn check_install(
        &mut self,
        id: ReplicaId,
        installed: Option<&StateMachine>,
    ) -> Result<(), Invariant> {
        let Some(installed) = installed else {
            return Ok(());
        };
        self.check_snapshot(&installed.meta)?;
        let index = installed.meta.position.index;
        let mut expected = StateMachine::new(installed.meta.membership.clone());
        let prefix = self.committed.iter().take(index as usize);
        prefix.for_each(|commit| expected.apply(&commit.entry));
        ensure(expected.digest == installed.digest, Invariant::Snapshots)?;
        self.has_installed = true;
        self.progress.entry(id).or_default().applied = index;
        Ok(())
    }

    fn check_applied(&mut self, id: ReplicaId, entries: &[Entry]) -> Result<(), Invariant> {
        let applied = &mut self.progress.entry(id).or_default().applied;
        for entry in entries {
            *applied += 1;
            let committed = self.committed.get(*applied as usize - 1);
            let is_same = committed.is_some_and(|committed| committed.entry == *entry);
            ensure(is_same, Invariant::StateMachineSafety)?;
        }
        Ok(())
    }
}

fn check_log_matching(one: &Disk, other: &Disk) -> Result<(), Invariant> {
    let first = one.base.position.index.max(other.base.position.index) + 1;
    let last = one.last().index.min(other.last().index);
    let both = (first..=last).filter_map(|index| Some((one.entry(index)?, other.entry(index)?)));
    let both: Vec<(&Entry, &Entry)> = both.collect();
    let last_same = both.iter().rposition(|(one, other)| one.position == other.position);
    let mut before = both.iter().take(last_same.map_or(0, |last| last + 1));
    ensure(before.all(|(one, other)| one == other), Invariant::LogMatching)
}

/// Checks that the entry is on the disks of a majority of the voters, using the membership of the
/// replica that first committed it. A joint configuration requires both majorities.
fn check_durable<'a>(
    position: LogId,
    raft: &Raft,
    disks: impl Iterator<Item = (MemberId, &'a Disk)>,
) -> Result<(), Invariant> {
    let holders = disks.filter(|(_, disk)| disk.holds(position));
    let holders: Vec<MemberId> = holders.map(|(id, _)| id).collect();
    let has_majority = has_quorum(raft.membership(), |id| holders.contains(&id));
    ensure(has_majority, Invariant::Durability)
}

/// Returns whether this replica could win an election given the logs on disk, according to its own
/// membership.
fn is_electable<'a>(
    disk: &Disk,
    id: MemberId,
    disks: impl Iterator<Item = (MemberId, &'a Disk)> + Clone,
) -> bool {
    let members = disk.membership();
    let grants =
        |voter| disks.clone().any(|(id, other)| id == voter && disk.last() >= other.last());
    is_voter(&members, id) && has_quorum(&members, grants)
}
