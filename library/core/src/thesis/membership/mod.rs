//! Cluster membership changes by joint consensus (Raft §6; thesis, chapter 4).
//!
//! ```text
//!   stable --- change of the voters ---> joint --- joint entry is committed ---> stable
//!      ^                                 (decisions need majorities of the old and new voters)
//!      +--- any other change
//! ```
//!
//! A new member starts as a learner, and the leader promotes it once it has caught up. If the
//! learner replaces an existing member, the existing member is removed in the same joint change.
//!
//! A membership takes effect as soon as it is appended to the log, and only one change can be in
//! progress at a time.

mod probe;
mod removal;
mod replacement;

use alloc::vec::Vec;

use bytes::Bytes;

pub(crate) use probe::Probes;

use crate::extensions::timeouts::Link;
use crate::figure2::leader::{Leader, Progress};
use crate::figure2::server::{Server, ServerState};
use crate::thesis::catch_up::has_caught_up;
use crate::{
    Change, ChangeError, Codec, EntryKind, Index, Membership, Now, Proposal, ProposalNumber, Raft,
    Rejection,
};

impl Raft {
    /// Starts a membership change whose outcome no caller waits for, such as the addition of a
    /// joining replica. Unlike a proposal, it is accepted by a leader that is not eligible to lead.
    ///
    /// # Errors
    ///
    /// Fails if this replica is not the leader, or if the change is invalid or must be retried.
    pub fn change_membership(&mut self, now: Now, change: Change) -> Result<(), Rejection> {
        self.observe_time(now);
        match &mut self.state {
            ServerState::Leader(leader) if !leader.transfer.is_active() => {
                leader.change_membership(&mut self.server, ProposalNumber::NONE, &[change])
            }
            ServerState::Leader(_) => Err(Rejection::Transferring),
            _ => Err(Rejection::NoLeader),
        }
    }
}

impl Leader {
    /// Returns whether the previous membership change and at least one entry from the leader's own
    /// term are committed. The reason for the second condition is explained in Ongaro, "bug in
    /// single-server membership changes", raft-dev, 2015.
    fn may_change_membership(&self, server: &Server) -> bool {
        server.commit_index >= self.term_start.max(server.log.membership_index())
    }

    /// Handles a proposal whose `payload` is a list of changes.
    pub(crate) fn propose_changes(
        &mut self,
        server: &mut Server,
        number: ProposalNumber,
        payload: Bytes,
    ) -> Result<(), Rejection> {
        let changes = Vec::<Change>::from_bytes(payload);
        let changes = changes.or(Err(Rejection::Change(ChangeError::Unreadable)))?;
        self.change_membership(server, number, &changes)
    }

    /// Validates `changes` and appends the resulting membership to the log.
    fn change_membership(
        &mut self,
        server: &mut Server,
        number: ProposalNumber,
        changes: &[Change],
    ) -> Result<(), Rejection> {
        if !self.may_change_membership(server) {
            return Err(Rejection::Change(ChangeError::InProgress));
        }
        let next = server.membership().with_changes(changes);
        let next = next.map_err(Rejection::Change)?;
        self.check_claims(server, changes).map_err(Rejection::Change)?;
        self.begin_change(server, number, &next).map_err(Rejection::Change)
    }

    /// Appends `next`, provided that its voters can commit.
    fn begin_change(
        &mut self,
        server: &mut Server,
        number: ProposalNumber,
        next: &Membership,
    ) -> Result<(), ChangeError> {
        if next.is_joint() {
            self.admit_voters(server, &next.leave_joint())?;
        }
        self.append_membership(server, number, next);
        Ok(())
    }

    /// Appends a membership to the log, where it takes effect immediately.
    pub(crate) fn append_membership(
        &mut self,
        server: &mut Server,
        number: ProposalNumber,
        next: &Membership,
    ) {
        let last = server.log.last_index();
        let now = server.now;
        let mut payload = next.to_bytes();
        if last == Index::ZERO {
            // The initial state is part of the first entry, so no log can have commands without it.
            payload = [&payload[..], &server.config.initial_state].concat().into();
        }
        self.append(server, number, Proposal::with_checksum(EntryKind::Membership, payload));
        for id in next.ids().filter(|id| *id != server.config.id) {
            let progress = self.peers.entry(id);
            progress.or_insert_with(|| Progress::new(last, Link::new(now)));
        }
        self.peers.retain(|id, _| next.contains(*id));
        // With fewer voters, more entries and reads may now have a quorum.
        self.commit(server);
        self.confirm_reads(server);
    }

    /// Retries the changes that are due, such as one that a failed leadership transfer postponed.
    pub(crate) fn resume_changes(&mut self, server: &mut Server) {
        if !self.transfer.is_active() {
            self.leave_joint_if_committed(server);
            self.promote_members(server);
        }
    }

    /// Leaves the joint configuration once it is committed. This step is postponed during a
    /// leadership transfer, because the transfer target would lack the new membership entry, and
    /// replicas that have the entry would not vote for the target.
    pub(crate) fn leave_joint_if_committed(&mut self, server: &mut Server) {
        if self.transfer.is_active() || !self.may_change_membership(server) {
            return;
        }
        let membership = server.membership();
        if membership.is_joint() {
            let next = membership.leave_joint();
            self.append_membership(server, ProposalNumber::NONE, &next);
        }
    }

    /// Promotes a learner or a replacement that has caught up. This method runs at every heartbeat,
    /// so a rejected change is retried at the next one. In the meantime, another learner may be
    /// promoted.
    fn promote_members(&mut self, server: &mut Server) {
        self.end_replacement(server);
        for changes in self.promotions(server) {
            let result = self.change_membership(server, ProposalNumber::NONE, &changes);
            if result.is_ok() {
                break;
            }
        }
    }

    /// Returns the promotion changes for each learner that is awaiting promotion and has caught up.
    fn promotions(&self, server: &Server) -> Vec<Vec<Change>> {
        let membership = server.membership();
        let waiting = membership.members.iter().filter(|member| {
            member.promote_when_caught_up
                && has_caught_up(server, &self.peers, member.member_id(), Index::ZERO)
        });
        waiting.map(|learner| membership.promotion(learner.id)).collect()
    }
}
