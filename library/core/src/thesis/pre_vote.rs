//! Protects a healthy leader from disruptive candidates.
//!
//! A *pre-vote* (thesis §9.6) checks whether a quorum would vote for a replica in the next term.
//! The term is incremented only if it succeeds, so a partitioned replica cannot disrupt the leader
//! when it reconnects. With *leader stickiness* (thesis §4.2.3), a replica that has a live leader
//! grants neither votes nor pre-votes.

use crate::extensions::witness;
use crate::figure2::server::ServerState;
use crate::message::{Body, RequestVote, VoteKind};
use crate::{Campaign, MemberId, Message, Raft, RaftEvent, Term, VoteRejection};

impl Raft {
    /// Starts a pre-vote after an election timeout.
    pub(crate) fn start_pre_vote(&mut self) {
        let server = &self.server;
        let silence = server.since_last_contact();
        let reason = match server.timeouts.crashed_peer(server.now) {
            Some(peer) => Campaign::Crash(peer.replica),
            None => Campaign::Silence(server.leader_id(), silence),
        };
        // Clear the current leader. Otherwise, this replica would keep rejecting vote requests from
        // other candidates after that leader has failed.
        let may_campaign = self.may_campaign();
        if may_campaign || self.server.leader.is_some() {
            self.become_follower(self.server.current_term, None);
        }
        if may_campaign {
            self.server.report(RaftEvent::ElectionStarted(reason));
            let request = self.start_campaign(VoteKind::PreVote);
            for voter in self.server.other_voters() {
                self.server.send(voter, Body::RequestVote(request));
            }
            self.count_vote(self.server.config.id);
        }
    }

    /// Handles a pre-vote request. The request does not change this replica's state, unless the
    /// candidate's term is implausibly high.
    pub(crate) fn handle_pre_vote(&mut self, from: MemberId, term: Term, request: RequestVote) {
        let supports_leader = self.supports_leader();
        if self.server.is_distant(term) {
            if !supports_leader {
                self.approach_distant_term(from);
            }
            return;
        }
        let last_log = request.last_log;
        let rejection = match self.server.leader_id() {
            leader if supports_leader => Some(VoteRejection::HasLeader(leader)),
            _ if term < self.server.current_term => Some(VoteRejection::StaleTerm),
            _ if !self.is_up_to_date(last_log) => Some(VoteRejection::StaleLog(last_log)),
            _ => None,
        };
        let server = &mut self.server;
        // Reply with the higher of the two terms. The candidate would drop a reply with a lower
        // term as stale, and a higher term lets a lagging candidate catch up.
        let mut reply = server.message(from, request.reply(rejection.is_none()));
        reply.term = term.max(server.current_term).0;
        server.out.messages.push(reply);
        if let Some(rejection) = rejection {
            server.report(RaftEvent::VoteRejected(from.replica, rejection));
            self.campaign_for_log(rejection);
        }
    }

    /// Returns whether an election may follow a successful pre-vote. A replica that has lost
    /// entries after acknowledging them rejects its own log, like that of any other candidate.
    pub(crate) fn may_start_election(&self) -> bool {
        self.may_campaign()
            && self.is_up_to_date(self.server.log.last())
            && !witness::lacks_initial_state(&self.server)
    }

    /// Rejects a vote request without adopting its term if this replica supports a leader, and
    /// returns whether it did. The target of a leadership transfer is exempt, because the leader
    /// has given up its lease (see `Leader::begin_read_round`).
    pub(crate) fn rejects_disruptive_candidate(&mut self, message: &Message) -> bool {
        let Body::RequestVote(request) = &message.body else {
            return false;
        };
        let rejects = request.kind != VoteKind::Transfer && self.supports_leader();
        if rejects {
            let reason = VoteRejection::HasLeader(self.server.leader_id());
            let event = RaftEvent::VoteRejected(message.from.replica, reason);
            self.server.report(event);
        }
        rejects
    }

    /// Starts an election immediately if this replica is not eligible to lead but has just rejected
    /// a vote request because the candidate's log is stale. Ineligible replicas normally wait
    /// longer than other replicas before they start an election, but in this case they may be the
    /// only replicas that have the latest entries. The same applies to a voter that is waiting for
    /// its turn after a crash.
    pub(crate) fn campaign_for_log(&mut self, rejection: VoteRejection) {
        let VoteRejection::StaleLog(last_log) = rejection else {
            return;
        };
        let server = &self.server;
        // Check that there is no live leader, because the request may be a delayed one that the
        // current leader sent as a candidate during an earlier leadership transfer.
        let is_free = matches!(self.state, ServerState::Follower) && !self.has_live_leader();
        let crashed = server.timeouts.crashed_peer(server.now);
        let is_waiting = !server.is_eligible_to_lead() || crashed.is_some();
        if is_free && is_waiting && !witness::has_discarded_after(server, last_log) {
            self.handle_election_timeout();
        }
    }

    /// Returns whether this replica may request votes, which it does not while its disk is stalled.
    /// Its role is irrelevant, because even a learner or a witness may have the only up-to-date
    /// log.
    pub(crate) fn may_campaign(&self) -> bool {
        let server = &self.server;
        let now = server.now;
        let timeout = server.config.timing.election;
        !self.is_removed && !server.disk.is_stalled(now, timeout)
    }

    /// Returns whether this replica must reject vote requests, either because the leader is alive
    /// or because the leader may still rely on this replica's lease promise.
    fn supports_leader(&self) -> bool {
        self.has_live_leader() || self.promise.is_binding(&self.server)
    }

    /// Returns whether this replica is the leader or has received a message from the leader within
    /// the configured election timeout. The effective one would let a distant voter delay the
    /// election of a near candidate.
    fn has_live_leader(&self) -> bool {
        let server = &self.server;
        let is_recent = server.since_last_contact() < server.config.timing.election;
        self.is_leader() || (server.leader.is_some() && is_recent)
    }
}
