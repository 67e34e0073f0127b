//! Coverage points for the algorithm's edge cases. They show that the injected faults actually
//! trigger the intended cases.

use std::collections::BTreeMap;

use littleraft::membership::ReplicaId;
use littleraft::raw::LogId;
use littleraft::status::State;
use littleraft_core::message::{AppendOutcome, Body, VoteKind};
use littleraft_core::{Membership, Message};

use super::image::LogImage;
use super::{ReplicaModel, Step};

/// All Raft coverage points.
pub(crate) const RAFT_POINTS: &[&str] = &[
    "term change during sync",
    "log tail overwritten",
    "entries overwritten during sync",
    "membership entry truncated",
    "unsynced writes lost in a crash",
    "vote granted in the same term after restart",
    "two candidates in one term",
    "TimeoutNow sent",
    "leader stepped down without a term change",
    "leader lost during joint membership",
    "commit by a non-voting leader",
    "joint membership committed",
    "snapshot with a joint membership",
    "entries from an earlier term committed",
    "append rejected",
    "message with a stale term received",
    "message from an earlier process received",
    "message for a lost directory received",
    "directory replaced by joint consensus",
    "replacement dropped after the old directory returned",
];

/// The last known state of a replica.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastState {
    /// The term at startup.
    started_in: u64,
    term: u64,
    state: Option<State>,
    is_joint: bool,
}

#[derive(Debug, Default)]
pub(super) struct CoveragePoints {
    last_states: BTreeMap<ReplicaId, LastState>,
    /// The first candidate of each term.
    candidates: BTreeMap<u64, ReplicaId>,
    /// The coverage points reached since the last call of
    /// [`Checks::take_reached`](super::Checks::take_reached).
    pub(super) reached: Vec<&'static str>,
}

impl CoveragePoints {
    pub(super) fn reach_if(&mut self, holds: bool, point: &'static str) {
        if holds {
            self.reached.push(point);
        }
    }

    /// Counts the coverage points of a restart. `logical` is the log before the crash, including
    /// unsynced writes.
    pub(super) fn record_start(&mut self, id: ReplicaId, logical: &LogImage, log: &LogImage) {
        let lost = logical.last() > log.last();
        self.reach_if(lost, "unsynced writes lost in a crash");
        let last = self.last_states.entry(id).or_default();
        let was_joint_leader = last.state == Some(State::Leader) && last.is_joint;
        *last = LastState {
            started_in: log.hard_state.current_term,
            term: log.hard_state.current_term,
            ..LastState::default()
        };
        self.reach_if(was_joint_leader, "leader lost during joint membership");
    }

    pub(super) fn record_message(&mut self, message: &Message) {
        let term = self.last_states.get(&message.to.replica).map_or(0, |last| last.term);
        self.reach_if(message.term < term, "message with a stale term received");
    }

    /// Counts the coverage points of a committed membership.
    pub(super) fn record_change(&mut self, before: &Membership, after: &Membership) {
        self.reach_if(after.is_joint(), "joint membership committed");
        for member in &before.members {
            let Some((new, next)) = member.replacement.zip(after.member(member.id)) else {
                continue;
            };
            let is_replaced = new.is_promoted && next.directory_id == Some(new.directory_id);
            self.reach_if(is_replaced, "directory replaced by joint consensus");
            let is_dropped = next.replacement.is_none() && next.directory_id == member.directory_id;
            self.reach_if(is_dropped, "replacement dropped after the old directory returned");
        }
    }

    pub(super) fn record_commit(&mut self, step: &Step<'_>, position: LogId) {
        if step.raft.state() == State::Leader {
            let is_earlier = position.term < step.raft.term();
            self.reach_if(is_earlier, "entries from an earlier term committed");
            let is_voter = step.raft.membership().is_voter(step.id);
            self.reach_if(!is_voter, "commit by a non-voting leader");
        }
    }

    /// Counts the coverage points of a write. Must be called before the write is added to the log.
    pub(super) fn record_write(&mut self, step: &Step<'_>, replica: &ReplicaModel) {
        let Some(write) = step.write else {
            return;
        };
        let log = &replica.logical;
        let durable = replica.durable.log().last();
        let is_syncing = durable != log.last();
        let changes_term = write.hard_state.current_term > log.hard_state.current_term;
        self.reach_if(is_syncing && changes_term, "term change during sync");
        let base = write.base.as_ref();
        let is_joint = base.is_some_and(|base| base.membership.is_joint());
        self.reach_if(is_joint, "snapshot with a joint membership");
        let first = write.entries.first().map(|entry| entry.position.index);
        let Some(first) = first.filter(|first| *first <= log.last().index) else {
            return;
        };
        self.reached.push("log tail overwritten");
        let has_unsynced = log.last().index > durable.index;
        self.reach_if(has_unsynced, "entries overwritten during sync");
        let is_change = log.changes.range(first..).next().is_some();
        self.reach_if(is_change, "membership entry truncated");
    }

    pub(super) fn record_step(&mut self, step: &Step<'_>) {
        let id = step.id;
        let raft = step.raft;
        let before = self.last_states.get(&id).copied().unwrap_or_default();
        for message in step.sends {
            match &message.body {
                Body::TimeoutNow => self.reached.push("TimeoutNow sent"),
                Body::AppendEntriesReply(reply) => {
                    let is_rejected = matches!(reply.outcome, AppendOutcome::Rejected { .. });
                    self.reach_if(is_rejected, "append rejected");
                }
                Body::RequestVoteReply(reply) => {
                    let is_restart_term = message.term == before.started_in;
                    let is_vote = reply.vote_granted && reply.kind != VoteKind::PreVote;
                    self.reach_if(
                        is_vote && is_restart_term,
                        "vote granted in the same term after restart",
                    );
                }
                _ => {}
            }
        }
        let term = raft.term();
        let state = raft.state();
        let is_deposed = before.state == Some(State::Leader) && state != State::Leader;
        self.reach_if(
            is_deposed && term == before.term,
            "leader stepped down without a term change",
        );
        self.reach_if(is_deposed && before.is_joint, "leader lost during joint membership");
        if state == State::Candidate {
            let first = *self.candidates.entry(term).or_insert(id);
            self.reach_if(first != id, "two candidates in one term");
        }
        let is_joint = raft.membership().is_joint();
        self.last_states.insert(id, LastState { term, state: Some(state), is_joint, ..before });
    }
}
