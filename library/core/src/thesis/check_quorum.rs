//! A leader that cannot make progress steps down (check-quorum, thesis §6.2). Otherwise, leader
//! stickiness would prevent the election of a working leader.

use crate::extensions::timeouts;
use crate::figure2::leader::{Leader, reached_by_quorum};
use crate::figure2::server::{Server, ServerState};
use crate::{Raft, RaftEvent, StepDown};

impl Raft {
    /// Makes a leader step down if it has left the voters, lost its quorum or stalled.
    pub(crate) fn check_quorum(&mut self) {
        let ServerState::Leader(leader) = &mut self.state else {
            return;
        };
        let server = &mut self.server;
        let peers = &leader.peers;
        let now = server.now;
        server.last_contact =
            reached_by_quorum(server, peers, now, |peer| peer.link.confirmed_at());
        let estimate = timeouts::estimate_for_quorum(server, peers);
        if let Some(estimate) = estimate {
            server.timeouts.set_estimate(estimate);
        }
        let stall = leader.stalls.check(server, peers, leader.term_start);
        let reason = match stall {
            _ if leader.has_left(server) => StepDown::NotAVoter,
            _ if self.timing.is_in_grace_period(now) => return,
            _ if estimate.is_none() => StepDown::NoContact,
            Some(reason) => reason,
            None => return,
        };
        server.report(RaftEvent::SteppedDown(reason));
        let delay = self.failed_terms.campaign_delay(server, peers);
        self.report_own_removal();
        self.become_follower(self.server.current_term, None);
        self.server.election_timer.postpone(delay);
    }
}

impl Leader {
    /// Returns whether the leader has attempted a leadership transfer, and the change that removes
    /// it from the voters is committed.
    fn has_left(&self, server: &Server) -> bool {
        let is_committed = server.log.membership_index() <= server.commit_index;
        is_committed
            && self.transfer.was_attempted()
            && !server.membership().votes(server.config.id)
    }
}
