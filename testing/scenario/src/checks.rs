//! Safety properties that are checked in every scenario.

use std::fmt;

use littleraft_core::message::{AppendOutcome, Body, VoteKind};
use littleraft_core::{EntryKind, LogId, MemberId, Message, Raft, Role, State};

use crate::world::World;

/// A property that a correct replica never violates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// Each term has at most one leader (Raft Figure 3).
    ElectionSafety,
    /// A leader has all entries that were committed in earlier terms (Raft Figure 3).
    LeaderCompleteness,
    /// A committed entry never changes (Raft Figure 3).
    StateMachineSafety,
    /// A read reflects all commands that were committed before it started (Raft §8).
    Linearizability,
    /// A replica persists its state before it reports that state (Raft Figure 2).
    Persistence,
    /// A committed entry is durable on a majority (Raft §5.3).
    Durability,
    /// The membership in effect is the latest one in the log (Raft §6).
    LatestMembership,
}

impl Property {
    /// Returns whether this is one of Raft's guarantees. The other properties are means to achieve
    /// them, and their violation does harm only if further faults follow.
    pub fn is_guarantee(self) -> bool {
        !matches!(self, Self::Persistence | Self::Durability | Self::LatestMembership)
    }
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ElectionSafety => "Election Safety",
            Self::LeaderCompleteness => "Leader Completeness",
            Self::StateMachineSafety => "State Machine Safety",
            Self::Linearizability => "Linearizability",
            Self::Persistence => "Persistence",
            Self::Durability => "Durability",
            Self::LatestMembership => "Latest Membership",
        })
    }
}

/// A failed check.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The property that does not hold.
    pub property: Property,
    /// A description of the evidence.
    pub evidence: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VIOLATION of {}: {}", self.property, self.evidence)
    }
}

/// An entry that some replica has committed.
#[derive(Clone, Copy)]
pub(crate) struct Commit {
    position: LogId,
    /// The current term of the first replica that committed the entry.
    committed_in: u64,
    /// Whether the entry changes the state that a read sees.
    is_command: bool,
}

impl World {
    /// Checks a replica after its outputs have been processed.
    pub(crate) fn check(&mut self, id: u64) {
        self.check_membership(id);
        self.check_single_leader(id);
        if self.retains_lost_entries != Some(id) {
            self.check_commits(id);
        }
        self.check_leader_completeness(id);
        // After a violation, the core's own assumptions no longer hold.
        if self.violations().is_empty() {
            self.hosts[&id].raft().check_invariants();
        }
    }

    fn check_membership(&mut self, id: u64) {
        let host = &self.hosts[&id];
        if *host.raft().membership() != host.disk_after_writes().membership() {
            let evidence = format!("replica {id} does not use the latest membership in its log");
            self.report(Property::LatestMembership, evidence);
        }
    }

    fn check_single_leader(&mut self, id: u64) {
        let raft = self.hosts[&id].raft();
        if raft.state() != State::Leader {
            return;
        }
        let own = raft.config().id;
        let term = raft.term();
        let first = *self.leaders.entry(term).or_insert(own);
        if first != own {
            let first = first.replica;
            let evidence = format!("replicas {first} and {id} were both elected in term {term}");
            self.report(Property::ElectionSafety, evidence);
        }
    }

    fn check_commits(&mut self, id: u64) {
        let raft = self.hosts[&id].raft();
        for index in raft.base().index.max(1)..=raft.commit_index() {
            self.check_commit(id, index);
        }
    }

    fn check_commit(&mut self, id: u64, index: u64) {
        let raft = self.hosts[&id].raft();
        let Some(term) = raft.term_at(index) else {
            let evidence = format!("replica {id} has committed entry {index}, but lacks it");
            return self.report(Property::StateMachineSafety, evidence);
        };
        let position = LogId::new(index, term);
        if let Some(first) = self.committed.get(&index).map(|commit| commit.position) {
            if first != position {
                let evidence =
                    format!("replica {id} committed {position}, but {first} was committed before");
                self.report(Property::StateMachineSafety, evidence);
            }
            return;
        }
        let entry = self.hosts[&id].disk_after_writes().read(index, index).pop();
        let commit = Commit {
            position,
            committed_in: raft.term(),
            is_command: entry.is_some_and(|entry| entry.kind == EntryKind::Command),
        };
        self.committed.insert(index, commit);
        // Only leaders commit entries by counting replicas.
        if raft.state() == State::Leader && !self.is_durable_on_quorum(raft, position) {
            let evidence = format!("entry {position} is committed but not durable on a majority");
            self.report(Property::Durability, evidence);
        }
    }

    fn check_leader_completeness(&mut self, id: u64) {
        let raft = self.hosts[&id].raft();
        if raft.state() != State::Leader {
            return;
        }
        let is_missing = |commit: &&Commit| {
            let LogId { index, term } = commit.position;
            let has_entry = index < raft.base().index || raft.term_at(index) == Some(term);
            commit.committed_in < raft.term() && !has_entry
        };
        if let Some(commit) = self.committed.values().find(is_missing) {
            let evidence = format!("leader {id} lacks the committed entry {}", commit.position);
            self.report(Property::LeaderCompleteness, evidence);
        }
    }

    /// Records the start of a read.
    pub(crate) fn begin_read(&mut self, ticket: u64) {
        let last = self.committed.values().rfind(|commit| commit.is_command);
        let index = last.map_or(0, |commit| commit.position.index);
        self.reads.insert(ticket, index);
    }

    /// Checks a read that replica `id` serves once it has applied `read_index`.
    pub(crate) fn check_read(&mut self, id: u64, ticket: u64, read_index: u64) {
        let committed = self.reads[&ticket];
        if read_index < committed {
            let evidence = format!(
                "replica {id} reads the state after entry {read_index}, but entry {committed} was \
                 committed before the read started"
            );
            self.report(Property::Linearizability, evidence);
        }
    }

    /// Returns whether an entry is durable on a majority, or on both majorities of a joint
    /// configuration.
    fn is_durable_on_quorum(&self, raft: &Raft, position: LogId) -> bool {
        let holds = |id: &&MemberId| {
            let mut hosts = self.hosts.values().chain(self.unmounted.values());
            hosts.any(|host| host.config.id == **id && host.disk.holds(position))
        };
        // The voters are determined independently of the code under test.
        let mut old = Vec::new();
        let mut new = Vec::new();
        for member in &raft.membership().members {
            let id = MemberId::new(member.id, member.directory_id.unwrap_or(0));
            let promoted = member.replacement.filter(|new| new.is_promoted);
            let next_id = promoted.map_or(id, |new| MemberId::new(member.id, new.directory_id));
            if member.role == Some(Role::Voter) {
                old.push(id);
            }
            if member.next_role == Some(Role::Voter) {
                new.push(next_id);
            }
        }
        let is_majority = |ids: &Vec<MemberId>| 2 * ids.iter().filter(holds).count() > ids.len();
        is_majority(&old) && is_majority(&new)
    }

    /// Checks that the sender has persisted the state that a message reports.
    pub(crate) fn check_persisted(&mut self, message: &Message) {
        let disk = &self.hosts[&message.from.replica.0].disk;
        let has_voted = |candidate| {
            let hard_state = disk.hard_state;
            hard_state.current_term == message.term && hard_state.voted_for == Some(candidate)
        };
        let is_persisted = match &message.body {
            Body::RequestVote(vote) => vote.kind == VoteKind::PreVote || has_voted(message.from),
            Body::RequestVoteReply(reply) if reply.vote_granted => {
                reply.kind == VoteKind::PreVote || has_voted(message.to)
            }
            Body::AppendEntriesReply(reply) => match reply.outcome {
                AppendOutcome::Matched(index) => {
                    // The leader of a later term may have overwritten the entries in the same sync.
                    (disk.hard_state.current_term, disk.last().index) >= (message.term, index.0)
                }
                AppendOutcome::Heartbeat => disk.hard_state.current_term >= message.term,
                AppendOutcome::Rejected { .. } => true,
            },
            _ => true,
        };
        if !is_persisted {
            let from = message.from.replica;
            let evidence = format!("replica {from} sent a message before persisting its state");
            self.report(Property::Persistence, evidence);
        }
    }
}
