//! Leadership transfer (thesis §3.10).
//!
//! The leader stops accepting proposals, brings the target's log up to date, and sends TimeoutNow,
//! which makes the target start an election immediately. [`TransferReason`] lists the causes. An
//! ineligible replica can be elected if it alone has the most up-to-date log.

use crate::leader::Leader;
use crate::message::Body;
use crate::progress::Progress;
use crate::raft::{Common, Raft, ServerState};
use crate::{Member, MemberId, ReplicaId, StepDown, TransferReason};

/// A leadership transfer in progress.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Transfer {
    to: MemberId,
    reason: TransferReason,
    /// When the leader aborts the transfer.
    pub(crate) until: u64,
    /// Whether TimeoutNow was sent.
    pub(crate) is_sent: bool,
}

impl Raft {
    /// Starts a transfer on the leader, and forwards the request to the leader otherwise.
    pub(crate) fn request_transfer(&mut self, to: Option<ReplicaId>) {
        match (&mut self.state, self.common.leader) {
            (ServerState::Leader(leader), _) => {
                leader.transfer_leadership(&mut self.common, to, TransferReason::Requested)
            }
            (_, Some(leader)) => self.common.send(leader, Body::Transfer(to)),
            (_, None) => {}
        }
    }
}

impl Leader {
    /// Starts a transfer to `to` or, if `to` is `None`, to the most up-to-date voter that is
    /// eligible and in contact. Equally suitable voters are chosen in turn, so that a failed
    /// transfer is retried with a different voter. The first attempt avoids slow voters.
    pub(crate) fn transfer_leadership(
        &mut self,
        common: &mut Common,
        to: Option<ReplicaId>,
        reason: TransferReason,
    ) {
        let members = common.log.membership();
        let is_possible =
            |id: MemberId| members.may_lead(id) && to.is_none_or(|to| to == id.replica);
        let rank = |id: MemberId, peer: &Progress| {
            let is_next = self.last_transferee > Some(id);
            let is_ready = peer.is_eligible_to_lead && peer.is_in_contact(common);
            let is_fast = !peer.is_slow && peer.match_index >= self.last_at_heartbeat;
            let is_preferred = is_fast && self.last_transferee.is_none();
            (is_ready, is_preferred, peer.match_index, is_next)
        };
        let voters = self.progress.iter().filter(|(id, _)| is_possible(**id));
        if let Some((&to, peer)) = voters.max_by_key(|(id, peer)| rank(**id, peer)) {
            self.transfer = Some(Transfer {
                to,
                reason,
                until: common.now.monotonic + peer.timeout(common),
                is_sent: false,
            });
            self.send_timeout_now(common);
        }
    }

    /// Transfers leadership if this replica is not eligible to lead and an eligible voter has the
    /// entire log. The leader does not wait for the entire log to be committed, because the voters
    /// needed to commit it may be down.
    pub(crate) fn transfer_if_ineligible(&mut self, common: &mut Common) {
        if self.transfer.is_some() || common.is_eligible_to_lead() {
            return;
        }
        let last = common.log.last().index;
        let mut peers = self.progress.iter();
        let has_successor =
            peers.any(|(id, peer)| peer.could_take_over(common, *id) && peer.match_index >= last);
        if has_successor {
            self.transfer_leadership(common, None, TransferReason::Ineligible);
        }
    }

    /// Returns whether a voter that is eligible to lead is in contact.
    pub(crate) fn has_eligible_voter(&self, common: &Common) -> bool {
        let mut peers = self.progress.iter();
        peers.any(|(id, peer)| peer.could_take_over(common, *id))
    }

    /// Sends TimeoutNow once the target has the entire log.
    pub(crate) fn send_timeout_now(&mut self, common: &mut Common) {
        let Some(transfer) = &mut self.transfer else {
            return;
        };
        let peer = self.progress.get(&transfer.to);
        let has_all = peer.is_some_and(|peer| peer.match_index == common.log.last().index);
        if has_all && !transfer.is_sent {
            transfer.is_sent = true;
            self.last_transferee = Some(transfer.to);
            common.send(transfer.to, Body::TimeoutNow);
        }
    }

    /// Returns the step-down reason for a message with a higher term from `from`.
    pub(crate) fn higher_term_reason(&self, from: MemberId) -> StepDown {
        match self.transfer {
            Some(transfer) if transfer.is_sent && transfer.to == from => {
                StepDown::Transferred(from.replica, transfer.reason)
            }
            _ => StepDown::HigherTerm(from.replica),
        }
    }

    /// Starts a transfer to the caught-up voter with the highest priority, if that priority exceeds
    /// the leader's and the voter is not slow.
    pub(crate) fn transfer_to_higher_priority(&mut self, common: &mut Common) {
        let now = common.now.monotonic;
        if self.transfer.is_some() || now < self.no_priority_transfer_before {
            return;
        }
        let membership = common.log.membership();
        let own = membership.member(common.config.id.replica);
        let own_priority = own.map_or(0, |member| member.priority);
        let is_ready = |peer: &Progress| {
            peer.is_eligible_to_lead
                && !peer.is_slow
                && peer.has_caught_up(common, self.last_at_heartbeat)
        };
        let is_better = |member: &&Member| {
            member.priority > own_priority
                && membership.may_lead(member.member_id())
                && self.progress.get(&member.member_id()).is_some_and(is_ready)
        };
        let better = membership.members.iter().filter(is_better);
        if let Some(best) = better.max_by_key(|member| member.priority) {
            let to = Some(best.id);
            self.no_priority_transfer_before = now + common.priority_transfer_interval();
            self.transfer_leadership(common, to, TransferReason::Priority);
        }
    }
}

impl Common {
    /// Returns whether this replica is a voter with a state machine and free disk space. Any other
    /// replica transfers leadership as soon as it is elected.
    ///
    /// A replica counts as a voter until its removal is committed, because it may be the only one
    /// that has that entry (thesis §4.2.2).
    pub(crate) fn is_eligible_to_lead(&self) -> bool {
        let (id, log) = (self.config.id, &self.log);
        let votes = log.membership().votes(id) || log.membership_at(self.committed).votes(id);
        votes && !self.config.witness && self.has_disk_space && !self.is_apply_paused
    }

    /// Returns how long a leader waits before it transfers leadership to a voter with a higher
    /// priority. The wait starts at the leader's election or at its previous transfer attempt. The
    /// delay is needed because that voter may be the previous leader, which has just failed.
    pub(crate) fn priority_transfer_interval(&self) -> u64 {
        10 * self.election_timeout()
    }
}
