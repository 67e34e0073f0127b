//! Changes of members, from the request until the change is committed, complete, and new voters have caught up.

use std::time::Duration;

use little_raft_core::{
    Change, Entry, Input, Member, Membership, Now, Raft, Refusal, ReplicaId, Role,
};

use self::open::Open;
use crate::error::MembersError;
use crate::pending::Answer;
use crate::recorded::RecordedRaft;
use crate::waiting::ended::EndedWaits;
use crate::waiting::numbers::Numbers;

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

    /// Returns how many wait.
    pub fn open(&self) -> usize {
        self.open.len()
    }

    /// Returns when [`send`](Self::send) has something to do; `u64::MAX` for never.
    pub fn send_at(&self, raft: &Raft) -> u64 {
        let earliest = self.open.iter().map(Open::send_at).min();
        earliest
            .filter(|_| raft.leader().is_some())
            .unwrap_or(u64::MAX)
    }

    /// Proposes what is due, if a leader is known.
    pub fn send(&mut self, now: Now, raft: &mut RecordedRaft, numbers: &mut Numbers) {
        for open in &mut self.open {
            if open.send_at() <= now.monotonic && raft.leader().is_some() {
                let number = numbers.take();
                let proposal = open.attempt(number, raft);
                raft.step(now, Input::Propose { number, proposal });
            }
        }
    }

    /// Looks at an entry that is appended to this replica's log.
    pub fn appended(&mut self, entry: &Entry) {
        self.open.iter_mut().for_each(|open| open.appended(entry));
    }

    /// The proposal with this number will never be appended.
    pub fn refused(
        &mut self,
        now: Now,
        number: u64,
        refusal: Refusal,
        raft: &Raft,
        ended: &mut EndedWaits,
    ) {
        let Some(at) = self.open.iter().position(|open| open.is_sent_as(number)) else {
            return;
        };
        if let Err(error) = self.open[at].refused(now, refusal, raft.membership()) {
            self.open.swap_remove(at).end(Err(error), ended);
        }
    }

    /// Forgets the changes whose time is over.
    pub fn forget_expired(&mut self) {
        self.open.retain(|open| !open.is_over());
    }

    /// Ends the changes that are complete.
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
    pub fn stop(
        &mut self,
        raft: &Raft,
        has_left: bool,
        error: &MembersError,
        ended: &mut EndedWaits,
    ) {
        let left = has_left.then_some(raft);
        self.open
            .drain(..)
            .for_each(|open| open.stop(left, error, ended));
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
        let is_awaited = |member: &&Member| self.awaits_voters && member.role == Some(Role::Voter);
        let awaited = self.added().filter(is_awaited).map(|member| member.id);
        awaited.filter(|id| !members.is_voter(*id)).collect()
    }
}

#[cfg(test)]
mod tests;
