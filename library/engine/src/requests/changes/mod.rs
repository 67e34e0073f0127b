//! Pending membership changes, from the request until the change is committed and any new voters
//! have caught up.

use std::time::Duration;

use littleraft_core::{
    Change, Entry, Input, Member, Membership, Now, Raft, Rejection, ReplicaId, Role,
};

use self::open::PendingChange;
use crate::error::MembersError;
use crate::pending::Responder;
use crate::requests::completions::Completions;
use crate::requests::numbers::NumberGenerator;
use crate::time::is_due;

mod open;

/// A request to change the membership.
#[derive(Debug)]
pub struct ChangeRequest {
    /// The changes, which are applied atomically. A member that is added as a voter first joins as
    /// a learner.
    pub changes: Vec<Change>,
    /// If set, the change is only made at this membership version.
    pub if_version: Option<u64>,
    /// The timeout.
    pub timeout: Duration,
    /// Whether to wait for new voters to catch up, and until they have been promoted.
    pub awaits_voters: bool,
    /// Receives the new membership.
    pub answer: Responder<Membership, MembersError>,
}

/// All pending membership changes.
#[derive(Default)]
pub struct Changes {
    open: Vec<PendingChange>,
}

impl Changes {
    /// Adds a request.
    pub fn add(&mut self, now: Now, request: ChangeRequest) {
        self.open.push(PendingChange::new(now, request));
    }

    /// Returns the number of pending changes.
    pub fn open(&self) -> usize {
        self.open.len()
    }

    /// Returns when [`send`](Self::send) should next be called, if at all.
    pub fn send_at(&self, raft: &Raft) -> Option<u64> {
        let earliest = self.open.iter().filter_map(PendingChange::send_at).min();
        earliest.filter(|_| raft.leader().is_some())
    }

    /// Proposes the changes that are due, if a leader is known.
    pub fn send(&mut self, now: Now, raft: &mut Raft, numbers: &mut NumberGenerator) {
        for open in &mut self.open {
            if is_due(open.send_at(), now) && raft.leader().is_some() {
                let number = numbers.take();
                let proposal = open.attempt(number, raft);
                raft.step(now, Input::Propose { number, proposal });
            }
        }
    }

    /// Inspects an entry that was appended to the local log.
    pub fn appended(&mut self, entry: &Entry) {
        self.open.iter_mut().for_each(|open| open.appended(entry));
    }

    /// Handles the rejection of the proposal with this number.
    pub fn rejected(
        &mut self,
        now: Now,
        number: u64,
        rejection: Rejection,
        raft: &Raft,
        ended: &mut Completions,
    ) {
        let Some(at) = self.open.iter().position(|open| open.is_sent_as(number)) else {
            return;
        };
        if let Err(error) = self.open[at].rejected(now, rejection, raft.membership()) {
            self.open.swap_remove(at).end(Err(error), ended);
        }
    }

    /// Removes the changes that have timed out.
    pub fn forget_expired(&mut self) {
        self.open.retain(|open| !open.is_over());
    }

    /// Completes the changes whose outcome is known.
    pub fn complete_decided(&mut self, now: Now, raft: &Raft, ended: &mut Completions) {
        let mut at = 0;
        while at < self.open.len() {
            match self.open[at].outcome(now, raft) {
                None => at += 1,
                Some(outcome) => self.open.swap_remove(at).end(outcome, ended),
            }
        }
    }

    /// Completes all changes because the replica is stopping. `has_left` is set if it was removed
    /// from the cluster.
    pub fn stop(
        &mut self,
        raft: &Raft,
        has_left: bool,
        error: &MembersError,
        ended: &mut Completions,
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

    /// Returns the awaited new voters that have not been promoted yet.
    fn laggards(&self, members: &Membership) -> Vec<ReplicaId> {
        let is_awaited = |member: &&Member| self.awaits_voters && member.role == Some(Role::Voter);
        let awaited = self.added().filter(is_awaited).map(|member| member.id);
        awaited.filter(|id| !members.is_voter(*id)).collect()
    }
}

#[cfg(test)]
mod tests;
