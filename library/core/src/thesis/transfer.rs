//! Leadership transfer (thesis §3.10).
//!
//! The leader stops accepting proposals, brings the target's log up to date, and sends TimeoutNow,
//! which makes the target start an election immediately. [`TransferReason`] lists the causes. An
//! ineligible replica can be elected if it alone has the most up-to-date log.

use crate::extensions::health::could_take_over;
use crate::extensions::timeouts;
use crate::figure2::leader::{Leader, Progress};
use crate::figure2::server::{Server, ServerState};
use crate::message::{Body, VoteKind};
use crate::{Campaign, Instant, MemberId, Raft, RaftEvent, ReplicaId, StepDown, TransferReason};

/// The leadership transfers of one term.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Transfer {
    pub(super) active: Option<Attempt>,
    /// The replica to which the leader most recently sent TimeoutNow.
    last_target: Option<MemberId>,
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Attempt {
    to: MemberId,
    reason: TransferReason,
    /// When the leader aborts the transfer.
    pub(super) until: Instant,
    /// Whether TimeoutNow was sent.
    is_sent: bool,
}

impl Transfer {
    pub(crate) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Returns whether the leader has sent TimeoutNow in this term.
    pub(crate) fn was_attempted(&self) -> bool {
        self.last_target.is_some()
    }
}

impl Raft {
    /// Starts a transfer on the leader, and forwards the request to the leader otherwise.
    pub(crate) fn request_transfer(&mut self, to: Option<ReplicaId>) {
        match (&mut self.state, self.server.leader) {
            (ServerState::Leader(leader), _) => {
                leader.transfer_leadership(&mut self.server, to, TransferReason::Requested)
            }
            (_, Some(leader)) => self.server.send(leader, Body::Transfer(to)),
            (_, None) => {}
        }
    }

    /// Handles TimeoutNow, with which the leader transfers leadership to this replica.
    pub(crate) fn handle_timeout_now(&mut self, from: MemberId) {
        let server = &self.server;
        if server.leader == Some(from) && server.is_eligible_to_lead() && self.may_campaign() {
            let transfer = RaftEvent::ElectionStarted(Campaign::Transfer(from.replica));
            self.server.report(transfer);
            self.become_candidate(VoteKind::Transfer);
        }
    }
}

impl Leader {
    /// Starts a transfer to `to` or, if `to` is `None`, to the most up-to-date voter that is
    /// eligible and in contact. Equally suitable voters are chosen in turn, so that a failed
    /// transfer is retried with a different voter. The first attempt avoids slow voters.
    pub(crate) fn transfer_leadership(
        &mut self,
        server: &mut Server,
        to: Option<ReplicaId>,
        reason: TransferReason,
    ) {
        let members = server.membership();
        let last_target = self.transfer.last_target;
        let is_possible =
            |id: MemberId| members.may_lead(id) && to.is_none_or(|to| to == id.replica);
        let rank = |id: MemberId, peer: &Progress| {
            let is_ready = could_take_over(server, id, peer);
            let is_fast = !peer.health.is_slow() && peer.is_caught_up(server);
            let is_preferred = is_fast && last_target.is_none();
            let is_next = last_target > Some(id);
            (is_ready, is_preferred, peer.match_index, is_next)
        };
        let voters = self.peers.iter().filter(|(id, _)| is_possible(**id));
        if let Some((&to, peer)) = voters.max_by_key(|(id, peer)| rank(**id, peer)) {
            self.transfer.active = Some(Attempt {
                to,
                reason,
                until: server.now + peer.link.timeout(server),
                is_sent: false,
            });
            self.send_timeout_now(server);
        }
    }

    /// Aborts a transfer that has timed out, and starts the next one if necessary.
    pub(crate) fn check_transfer(&mut self, server: &mut Server) {
        let now = server.now;
        self.transfer.active.take_if(|attempt| now >= attempt.until);
        self.transfer_if_ineligible(server);
    }

    /// Aborts a transfer whose target has probably crashed, so that proposals need not wait for its
    /// timeout.
    pub(crate) fn abort_transfer_to(&mut self, server: &mut Server, target: MemberId) {
        if self.transfer.active.take_if(|attempt| attempt.to == target).is_some() {
            // A late vote request from the target can still depose this leader, but cannot win once
            // the log has grown. The next election should then start early.
            timeouts::record_crash(server, target, server.now);
            self.transfer_if_ineligible(server);
        }
    }

    /// Starts or completes a transfer after a follower's reply.
    pub(crate) fn continue_transfer(&mut self, server: &mut Server) {
        self.transfer_if_ineligible(server);
        self.send_timeout_now(server);
    }

    /// Transfers leadership if this replica is not eligible to lead and an eligible voter has the
    /// entire log. The leader does not wait for the entire log to be committed, because the voters
    /// needed to commit it may be down.
    fn transfer_if_ineligible(&mut self, server: &mut Server) {
        if self.transfer.is_active() || server.is_eligible_to_lead() {
            return;
        }
        let last = server.log.last_index();
        let mut peers = self.peers.iter();
        if peers.any(|(id, peer)| could_take_over(server, *id, peer) && peer.match_index >= last) {
            self.transfer_leadership(server, None, TransferReason::Ineligible);
        }
    }

    pub(crate) fn transfer_to_higher_priority(&mut self, server: &mut Server) {
        if self.transfer.is_active() {
            return;
        }
        if let Some(to) = self.priorities.take_successor(server, &self.peers) {
            self.transfer_leadership(server, Some(to), TransferReason::Priority);
        }
    }

    /// Sends TimeoutNow once the target has the entire log.
    fn send_timeout_now(&mut self, server: &mut Server) {
        let Some(attempt) = &mut self.transfer.active else {
            return;
        };
        let peer = self.peers.get(&attempt.to);
        let has_entire_log = peer.is_some_and(|peer| peer.match_index == server.log.last_index());
        if has_entire_log && !attempt.is_sent {
            attempt.is_sent = true;
            self.transfer.last_target = Some(attempt.to);
            server.send(attempt.to, Body::TimeoutNow);
        }
    }

    /// Reports that the leader steps down because of a higher term, which a transfer may explain.
    pub(crate) fn report_higher_term(&self, server: &mut Server, from: MemberId) {
        server.report(RaftEvent::SteppedDown(match self.transfer.active {
            Some(attempt) if attempt.is_sent && attempt.to == from => {
                StepDown::Transferred(from.replica, attempt.reason)
            }
            _ => StepDown::HigherTerm(from.replica),
        }));
    }
}
