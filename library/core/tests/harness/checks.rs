//! Safety properties that are checked in every scenario.

use littleraft_core::message::{AppendOutcome, Body, VoteKind};
use littleraft_core::{Entry, LogId, MemberId, Message, Raft, Role, State};

use super::world::World;

impl World {
    /// Checks that the membership in effect is the latest in the log, that each term has at most
    /// one leader, and that committed entries are durable on a majority and never change.
    pub fn check(&mut self, id: u64) {
        let machine = &self.machines[&id];
        let raft: &Raft = machine.raft();
        raft.check_invariants();
        let disk = machine.disk_after_writes();
        let in_log = disk.entries.iter().rev().find_map(Entry::membership);
        let in_log = in_log.as_ref().unwrap_or(&disk.base.membership);
        assert_eq!(
            raft.membership(),
            in_log,
            "replica {id} does not use the latest membership in its log"
        );
        if raft.state() == State::Leader {
            let leader = self.leaders.entry(raft.term()).or_insert(machine.config.id);
            assert_eq!(
                *leader,
                machine.config.id,
                "two leaders in term {}",
                raft.term()
            );
        }
        if self.keeps_lost_entries == Some(id) {
            return;
        }
        for index in raft.base().index.max(1)..=raft.committed() {
            let term = raft
                .term_at(index)
                .expect("committed entry should be in the log");
            match self.committed.get(&index) {
                Some(first) => assert_eq!(
                    *first, term,
                    "replica {id} committed a different entry at index {index}"
                ),
                None => self.check_durable(raft, LogId::new(index, term)),
            }
            self.committed.insert(index, term);
        }
    }

    /// Checks that a committed entry is durable on a majority, or on both majorities of a joint
    /// configuration. The check runs only for leaders, because only leaders commit entries by
    /// counting replicas.
    fn check_durable(&self, raft: &Raft, position: LogId) {
        if raft.state() != State::Leader {
            return;
        }
        let holds = |id: &&MemberId| {
            let mut machines = self.machines.values().chain(self.unmounted.values());
            machines.any(|machine| machine.config.id == **id && machine.disk.holds(position))
        };
        // The voters are determined independently of the code under test.
        let (mut old, mut new) = (Vec::new(), Vec::new());
        for member in &raft.membership().members {
            let id = MemberId::new(member.id, member.directory_id.unwrap_or(0));
            let promoted = member.replacement.filter(|new| new.is_promoted);
            let next_id = promoted.map_or(id, |new| MemberId::new(member.id, new.directory_id));
            old.extend((member.role == Some(Role::Voter)).then_some(id));
            new.extend((member.next_role == Some(Role::Voter)).then_some(next_id));
        }
        for voters in [old, new] {
            assert!(
                2 * voters.iter().filter(holds).count() > voters.len(),
                "entry {position} is committed but not durable on a majority"
            );
        }
    }

    /// Checks that the sender has persisted the state that a message reports.
    pub fn check_persisted(&self, message: &Message) {
        let disk = &self.machines[&message.from.replica.0].disk;
        let has_voted = |candidate| {
            let hard = disk.hard_state;
            hard.term == message.term && hard.vote == Some(candidate)
        };
        let is_kept = match &message.body {
            Body::RequestVote(vote) => vote.kind == VoteKind::PreVote || has_voted(message.from),
            Body::RequestVoteReply(reply) if reply.granted => {
                reply.kind == VoteKind::PreVote || has_voted(message.to)
            }
            Body::AppendEntriesReply(reply) => match reply.outcome {
                AppendOutcome::Matched(index) => {
                    // The leader of a later term may have overwritten the entries in the same sync.
                    (disk.hard_state.term, disk.last().index) >= (message.term, index)
                }
                AppendOutcome::Heartbeat => disk.hard_state.term >= message.term,
                AppendOutcome::Rejected { .. } => true,
            },
            _ => true,
        };
        let from = message.from.replica;
        assert!(
            is_kept,
            "replica {from} sent a message before persisting its state"
        );
    }
}
