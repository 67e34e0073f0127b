//! Changes of members, from the request until the change is committed, complete, and new voters have caught up.

use std::time::Duration;

use little_raft_core::{
    Change, Input, Member, Membership, Now, Position, Raft, Refusal, ReplicaId, Role,
};

use self::open::Open;
use crate::engine::recorded::Recorded;
use crate::engine::waiting::ended::EndedWaits;
use crate::error::MembersError;
use crate::pending::Answer;

mod open;

/// A change that somebody waits for.
pub struct ChangeRequest {
    /// The changes, made all or not at all. A member that joins as a voter by this change joins as a learner first.
    pub changes: Vec<Change>,
    /// Only if the membership's version is this.
    pub expecting: Option<u64>,
    /// How long it may take.
    pub within: Duration,
    /// Whether it ends only when those who were added as voters vote.
    pub awaits_voters: bool,
    /// Is answered with the new membership.
    pub answer: Answer<Membership, MembersError>,
}

/// All changes that somebody waits for.
#[derive(Default)]
pub struct Changes {
    open: Vec<Open>,
}

impl Changes {
    /// Takes a change in.
    pub fn add(&mut self, now: Now, request: ChangeRequest) {
        self.open.push(Open::new(now, request));
    }

    /// Whether nobody waits.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// How many wait.
    pub fn len(&self) -> usize {
        self.open.len()
    }

    /// The time of the next [`look`](Self::look). Without a leader, nothing is proposed until one is known.
    pub fn deadline(&self, has_leader: bool) -> u64 {
        let deadlines = self.open.iter().map(|open| open.deadline(has_leader));
        deadlines.min().unwrap_or(u64::MAX)
    }

    /// Proposes what may be proposed now.
    pub fn propose(&mut self, now: Now, raft: &mut Recorded, mut ticket: impl FnMut() -> u64) {
        if raft.leader().is_none() {
            return;
        }
        for open in self.open.iter_mut().filter(|open| open.is_due(now)) {
            let ticket = ticket();
            let proposal = open.ask(ticket, raft.membership());
            raft.step(now, Input::Propose { ticket, proposal });
        }
    }

    /// The algorithm's answer, if the ticket is one of ours.
    pub fn answered(
        &mut self,
        now: Now,
        (ticket, answer): (u64, Result<Position, Refusal>),
        raft: &Raft,
        ended: &mut EndedWaits,
    ) {
        let Some(at) = self.open.iter().position(|open| open.is_asked(ticket)) else {
            return;
        };
        if let Err(error) = self.open[at].answered(now, answer, raft.membership()) {
            self.open.swap_remove(at).end(Err(error), ended);
        }
    }

    /// Ends the changes that are complete, and those whose time is over.
    pub fn look(&mut self, now: Now, raft: &Raft, ended: &mut EndedWaits) {
        let mut at = 0;
        while at < self.open.len() {
            match self.open[at].outcome(now, raft) {
                None => at += 1,
                Some(outcome) => self.open.swap_remove(at).end(outcome, ended),
            }
        }
    }

    /// Ends all changes, because the replica stops; perhaps because it `has_left` the group.
    pub fn stop(&mut self, raft: &Raft, has_left: bool, ended: &mut EndedWaits) {
        let left = has_left.then_some(raft);
        self.open.drain(..).for_each(|open| open.stop(left, ended));
    }
}

impl ChangeRequest {
    fn added(&self) -> impl Iterator<Item = &Member> {
        self.changes.iter().filter_map(|change| match change {
            Change::Add(member) => Some(member),
            _ => None,
        })
    }

    /// The members who were added as voters, are waited for, and don't vote yet.
    fn laggards(&self, members: &Membership) -> Vec<ReplicaId> {
        let is_awaited = |it: &&Member| self.awaits_voters && it.role == Some(Role::Voter);
        let awaited = self.added().filter(is_awaited).map(|member| member.id);
        awaited.filter(|id| !members.is_voter(*id)).collect()
    }
}

#[cfg(test)]
mod tests;
