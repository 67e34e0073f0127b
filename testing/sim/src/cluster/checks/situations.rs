//! Counts hard situations of the algorithm. Faults that never cause what they are meant for prove nothing.

use std::collections::BTreeMap;

use little_raft::cluster::{Message, ReplicaId};
use little_raft::raw::Position;
use little_raft::status::State;
use little_raft_core::message::{AppendOutcome, Body, VoteKind};

use super::image::Image;
use super::{Known, Step};

/// All situations that are counted here.
pub(in crate::cluster) const SITUATIONS: &[&str] = &[
    "a term changed during a flush",
    "a tail of a log was replaced",
    "entries were replaced during their flush",
    "a membership was cut off with the tail",
    "writes were lost in a crash",
    "a vote was given in the term of the restart",
    "two campaigned in a term",
    "a successor was told to campaign",
    "a leader stepped down by itself",
    "a leader was lost in a joint membership",
    "a leader committed that is no voter",
    "a joint membership was committed",
    "a log began in a joint membership",
    "entries of an earlier term were committed",
    "an append was rejected",
    "a message of a former term arrived",
    "a message of a former boot arrived",
    "a later start was known",
];

/// The last known state of a replica.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Seen {
    /// The term at its start.
    started_in: u64,
    term: u64,
    state: Option<State>,
    is_joint: bool,
    /// The newest boot that sent a message.
    boot: u64,
}

#[derive(Debug, Default)]
pub(super) struct Situations {
    seen: BTreeMap<ReplicaId, Seen>,
    /// The first candidate of each term.
    candidates: BTreeMap<u64, ReplicaId>,
    /// The situations since the last call of [`Checks::reached`](super::Checks::reached).
    pub(super) reached: Vec<&'static str>,
}

impl Situations {
    fn add(&mut self, holds: bool, what: &'static str) {
        self.reached.extend(holds.then_some(what));
    }

    /// Counts what a start means. `logical` was the log before the crash, with all writes that were not durable yet.
    pub(super) fn started(&mut self, id: ReplicaId, logical: &Image, log: &Image) {
        let lost = logical.last() > log.last();
        self.add(lost, "writes were lost in a crash");
        let seen = self.seen.entry(id).or_default();
        let was_leader = seen.state == Some(State::Leader) && seen.is_joint;
        *seen = Seen {
            started_in: log.hard.term,
            term: log.hard.term,
            boot: seen.boot,
            ..Seen::default()
        };
        self.add(was_leader, "a leader was lost in a joint membership");
    }

    pub(super) fn arrives(&mut self, message: &Message) {
        let term = self.seen.get(&message.to).map_or(0, |seen| seen.term);
        self.add(message.term < term, "a message of a former term arrived");
        let sender = self.seen.entry(message.from).or_default();
        let is_former = message.boot < sender.boot;
        sender.boot = sender.boot.max(message.boot);
        self.add(is_former, "a message of a former boot arrived");
    }

    pub(super) fn committed(&mut self, step: &Step<'_>, position: Position) {
        if step.raft.state() == State::Leader {
            let is_earlier = position.term < step.raft.term();
            self.add(is_earlier, "entries of an earlier term were committed");
            let is_voter = step.raft.membership().is_voter(step.id);
            self.add(!is_voter, "a leader committed that is no voter");
        }
    }

    /// Counts what a write means, before it is in the log.
    pub(super) fn writes(&mut self, step: &Step<'_>, known: &Known) {
        let (Some(write), log) = (step.write, &known.logical) else {
            return;
        };
        let durable = known.durable.look().last();
        let is_flushing = durable != log.last();
        let changes_term = write.hard_state.term > log.hard.term;
        self.add(is_flushing && changes_term, "a term changed during a flush");
        let base = write.base.as_ref();
        let is_joint = base.is_some_and(|base| base.membership.is_joint());
        self.add(is_joint, "a log began in a joint membership");
        let first = write.entries.first().map(|entry| entry.position.index);
        let Some(first) = first.filter(|first| *first <= log.last().index) else {
            return;
        };
        self.add(true, "a tail of a log was replaced");
        let in_flush = log.last().index > durable.index;
        self.add(in_flush, "entries were replaced during their flush");
        let is_change = log.changes.range(first..).next().is_some();
        self.add(is_change, "a membership was cut off with the tail");
    }

    pub(super) fn stepped(&mut self, step: &Step<'_>) {
        let (id, raft) = (step.id, step.raft);
        let before = self.seen.get(&id).copied().unwrap_or_default();
        for message in step.sends {
            match &message.body {
                Body::LaterStart(_) => self.add(true, "a later start was known"),
                Body::TimeoutNow => self.add(true, "a successor was told to campaign"),
                Body::AppendEntriesReply(reply) => {
                    let is_rejected = matches!(reply.outcome, AppendOutcome::Rejected { .. });
                    self.add(is_rejected, "an append was rejected");
                }
                Body::RequestVoteReply(reply) => {
                    let is_again = message.term == before.started_in;
                    let is_vote = reply.granted && reply.kind != VoteKind::PreVote;
                    self.add(
                        is_vote && is_again,
                        "a vote was given in the term of the restart",
                    );
                }
                _ => {}
            }
        }
        let (term, state) = (raft.term(), raft.state());
        let is_deposed = before.state == Some(State::Leader) && state != State::Leader;
        self.add(
            is_deposed && term == before.term,
            "a leader stepped down by itself",
        );
        self.add(
            is_deposed && before.is_joint,
            "a leader was lost in a joint membership",
        );
        if state == State::Candidate {
            let first = *self.candidates.entry(term).or_insert(id);
            self.add(first != id, "two campaigned in a term");
        }
        let is_joint = raft.membership().is_joint();
        self.seen.insert(
            id,
            Seen {
                term,
                state: Some(state),
                is_joint,
                ..before
            },
        );
    }
}
