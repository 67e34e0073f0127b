//! Checks election safety: each term has at most one leader, that leader was elected by a majority
//! (Raft §5.2), and replicas follow only that leader.

use std::collections::{BTreeMap, BTreeSet};

use littleraft_core::message::{Body, VoteKind};
use littleraft_core::{HardState, MemberId, Message, ReplicaId, State};

use super::quorum::has_quorum;
use super::{ReplicaModel, Step};
use crate::report::{Violation, ensure};

#[derive(Debug, Default)]
pub(super) struct Election {
    /// The leader of each term, with its incarnation number.
    leaders: BTreeMap<u64, (MemberId, u64)>,
    /// Votes granted to other replicas, as (term, voter, candidate).
    votes: BTreeSet<(u64, MemberId, MemberId)>,
}

impl Election {
    pub(super) fn record_votes(&mut self, sends: &[Message]) {
        for message in sends {
            if let Body::RequestVoteReply(reply) = &message.body
                && (reply.vote_granted && reply.kind != VoteKind::PreVote)
            {
                self.votes.insert((message.term, message.from, message.to));
            }
        }
    }

    /// Checks the leader of a replica's term. Returns whether the replica has just been elected.
    pub(super) fn check_leader(
        &mut self,
        step: &Step<'_>,
        replica: &ReplicaModel,
    ) -> Result<bool, Violation> {
        if step.raft.state() != State::Leader {
            return self.check_followed(step).map(|()| false);
        }
        let term = step.raft.term();
        let current = (replica.id, replica.incarnation);
        let before = self.leaders.insert(term, current);
        ensure(before.is_none_or(|before| before == current), "election safety", || {
            format!("{current:?} and {before:?} (id, incarnation) are both leader of term {term}")
        })?;
        if before.is_none() {
            self.check_votes(step)?;
        }
        Ok(before.is_none())
    }

    /// Checks that a replica follows only the leader of its term.
    fn check_followed(&self, step: &Step<'_>) -> Result<(), Violation> {
        let Some(followed) = step.raft.leader() else {
            return Ok(());
        };
        let term = step.raft.term();
        let leader = self.leaders.get(&term).map(|(id, _)| *id);
        ensure(leader == Some(followed), "valid leader", || {
            let id = step.id;
            format!("{id} follows {followed:?} in term {term}, whose leader is {leader:?}")
        })
    }

    fn check_votes(&self, step: &Step<'_>) -> Result<(), Violation> {
        let id = step.raft.config().id;
        let term = step.raft.term();
        let votes = |voter| voter == id || self.votes.contains(&(term, voter, id));
        let is_elected = has_quorum(step.raft.membership(), votes);
        ensure(is_elected, "election quorum", || {
            format!("{id:?} is leader of term {term} without a majority of votes")
        })
    }
}

/// Checks that a replica votes at most once per term, even across restarts (Raft §5.2).
pub(super) fn check_vote(
    id: ReplicaId,
    before: HardState,
    after: HardState,
) -> Result<(), Violation> {
    let keeps_vote = before.voted_for.is_none() || after.voted_for == before.voted_for;
    let holds = after.current_term > before.current_term
        || (after.current_term == before.current_term && keeps_vote);
    ensure(holds, "one vote per term", || {
        format!("hard state of {id} changed from {before:?} to {after:?}")
    })
}
