//! Leader election (Raft §5.2) with pre-vote (thesis §9.6).
//!
//! ```text
//!             election timeout          quorum of                quorum of
//!                                       pre-votes                votes
//!  Follower ----------------> Pre-candidate --------> Candidate -------------> Leader
//!     |                                                   ^
//!     +------------- TimeoutNow from the leader ----------+
//! ```
//!
//! Any replica becomes a follower when it discovers a higher term or the leader of its current
//! term. A leader also steps down when it can no longer make progress (see `leader.rs`).
//!
//! A vote is persisted before it counts, and a replica with a live leader does not vote (leader
//! stickiness, thesis §4.2.3).

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::follower::FollowerState;
use crate::leader::Leader;
use crate::message::{Body, RequestVote, RequestVoteReply, VoteKind};
use crate::raft::{Common, Raft, ServerState};
use crate::{Campaign, LogId, MemberId, RaftEvent, VoteRejection};

/// The state of a candidate or pre-candidate.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Candidate {
    /// The request that was sent to all voters.
    pub(crate) request: RequestVote,
    votes: BTreeSet<MemberId>,
}

impl Raft {
    /// Starts a pre-vote after an election timeout without a message from a leader (Raft §5.2).
    pub(crate) fn handle_election_timeout(&mut self) {
        self.common.reset_election_timer();
        if self.common.now.monotonic < self.common.promised_until {
            // A lease promise is still valid.
            return;
        }
        let reason = match self.common.recent_crash() {
            Some(crash) => Campaign::Crash(crash.leader.replica),
            None => Campaign::Silence(self.common.leader_id(), self.common.since_last_contact()),
        };
        if self.common.leader.is_some() {
            self.become_follower(self.common.term, None);
        }
        if self.common.may_campaign() {
            self.common
                .out
                .events
                .push(RaftEvent::ElectionStarted(reason));
            self.become_pre_candidate();
        }
    }

    /// Stops supporting a leader that has probably crashed. A false report is harmless, because the
    /// other voters reject the pre-vote, and the next heartbeat restores the leader.
    pub(crate) fn handle_crash(&mut self, peer: MemberId) {
        if self.common.leader == Some(peer) && peer != self.common.config.id {
            self.become_follower(self.common.term, None);
            self.common.schedule_early_election(peer);
        }
    }

    /// Becomes a follower of `leader` in `term`, which may be the current term.
    pub(crate) fn become_follower(&mut self, term: u64, leader: Option<MemberId>) {
        let common = &mut self.common;
        assert!(term >= common.term, "the term must not decrease");
        if term > common.term {
            (common.term, common.vote) = (term, None);
            common.disk.save_hard_state();
            common.leaderless_terms = common.leaderless_terms.saturating_add(1);
            common.follower = FollowerState::default();
        }
        if common.leader != leader {
            common.leader = leader;
            common.reads.restart();
        }
        if let ServerState::Follower = mem::replace(&mut self.state, ServerState::Follower) {
            return;
        }
        common.heartbeat_timer.stop();
        common.reset_election_timer();
    }

    /// Starts a pre-vote, which checks whether a quorum would vote for this replica in the next
    /// term. The term is incremented only if the pre-vote succeeds, so a partitioned replica cannot
    /// disrupt the leader when it reconnects.
    fn become_pre_candidate(&mut self) {
        let request = self.start_campaign(self.common.term, VoteKind::PreVote);
        for voter in self.common.other_voters() {
            self.common.send(voter, Body::RequestVote(request));
        }
        self.count_vote(self.common.config.id);
    }

    // ANCHOR: become_candidate
    /// Starts an election: the replica increments its term, votes for itself and requests votes
    /// from all other voters (Raft Figure 2).
    fn become_candidate(&mut self, kind: VoteKind) {
        let request = self.start_campaign(self.common.term + 1, kind);
        self.common.vote_for(self.common.config.id);
        for voter in self.common.other_voters() {
            // The term, the vote and the last log position in the request must be durable before
            // the request is sent.
            let request = Body::RequestVote(request);
            self.common.send_once_durable(voter, request);
        }
    }
    // ANCHOR_END: become_candidate

    /// Enters the candidate state and returns the request to send to the other voters.
    fn start_campaign(&mut self, term: u64, kind: VoteKind) -> RequestVote {
        // Clear the current leader. Otherwise, this replica would keep rejecting vote requests from
        // other candidates after that leader has failed.
        self.become_follower(term, None);
        let request = RequestVote {
            number: self.common.outbox.next_number(),
            sent: self.common.now.monotonic,
            estimate: self.common.estimator.estimate,
            kind,
            last: self.common.log.last(),
        };
        let votes = BTreeSet::new();
        self.state = ServerState::Candidate(Candidate { request, votes });
        request
    }

    /// Handles a RequestVote RPC (Raft Figure 2). `term` is the candidate's term.
    pub(crate) fn handle_request_vote(&mut self, from: MemberId, term: u64, request: RequestVote) {
        if request.kind == VoteKind::PreVote {
            return self.handle_pre_vote(from, term, request);
        }
        // Leader stickiness: while the leader is alive, reject the request without adopting the
        // candidate's term. While this replica is bound by a lease promise, it also rejects
        // requests for the current term. Requests from the target of a leadership transfer are
        // exempt, because the leader has given up its lease (see `Leader::has_lease`).
        let is_transfer = request.kind == VoteKind::Transfer;
        if term >= self.common.term && self.common.supports_leader() && !is_transfer {
            let rejection = VoteRejection::HasLeader(self.common.leader_id());
            return self.common.report_rejection(from, rejection);
        }
        if !self.adopt_term(from, term, false) {
            return;
        }
        let common = &mut self.common;
        let rejection = match common.vote {
            _ if term < common.term => Some(VoteRejection::StaleTerm),
            Some(other) if other != from => Some(VoteRejection::Voted(other.replica)),
            // Reject the request if this term already has a leader. The election is over, and this
            // replica may have lost the record of a vote that it already cast in this term.
            None if common.follower.has_leader() => {
                Some(VoteRejection::HasLeader(common.leader_id()))
            }
            _ => common.check_up_to_date(request.last),
        };
        if let Some(rejection) = rejection {
            common.report_rejection(from, rejection);
        } else if common.vote.is_none() {
            common.vote_for(from);
            // The first heartbeat of a distant candidate takes a round trip to arrive.
            common.estimator.adopt(request.estimate, 0);
            common.reset_election_timer();
        }
        // Persist the vote before replying, even if the request is a duplicate.
        common.send_once_durable(from, request.reply(rejection.is_none()));
        self.campaign_for_log(rejection);
    }

    // ANCHOR: handle_pre_vote
    /// Handles a pre-vote request (thesis §9.6). The request does not change this replica's state,
    /// unless the candidate's term is implausibly high.
    fn handle_pre_vote(&mut self, from: MemberId, term: u64, request: RequestVote) {
        let supports_leader = self.common.supports_leader();
        if self.common.is_distant(term) {
            if !supports_leader {
                self.adopt_term(from, term, false);
            }
            return;
        }
        let common = &mut self.common;
        let rejection = match common.leader_id() {
            leader if supports_leader => Some(VoteRejection::HasLeader(leader)),
            _ if term < common.term => Some(VoteRejection::StaleTerm),
            _ => common.check_up_to_date(request.last),
        };
        if let Some(rejection) = rejection {
            common.report_rejection(from, rejection);
        }
        let reply = request.reply(rejection.is_none());
        // Reply with the higher of the two terms. The candidate would drop a reply with a lower
        // term as stale, and a higher term lets a lagging candidate catch up.
        common.send_in_term(term.max(common.term), from, reply);
        self.campaign_for_log(rejection);
    }
    // ANCHOR_END: handle_pre_vote

    /// Starts an election immediately if this replica is not eligible to lead but has just rejected
    /// a vote request because the candidate's log is stale. Ineligible replicas normally wait
    /// longer than other replicas before they start an election, but in this case they may be the
    /// only replicas that have the latest entries. The same applies to a voter that is waiting for
    /// its turn after a crash.
    fn campaign_for_log(&mut self, rejection: Option<VoteRejection>) {
        let Some(VoteRejection::StaleLog(last)) = rejection else {
            return;
        };
        let common = &self.common;
        // A witness cannot bring the candidate up to date if it has already discarded entries that
        // the candidate lacks. In that case, the witness waits so that another replica starts an
        // election first.
        let can_help = !common.config.witness || common.log.base().index <= last.index;
        // Check that there is no live leader, because the request may be a delayed one that the
        // current leader sent as a candidate during an earlier leadership transfer.
        let is_free = matches!(self.state, ServerState::Follower) && !common.has_live_leader();
        let is_waiting = !common.is_eligible_to_lead() || common.recent_crash().is_some();
        if is_free && can_help && is_waiting {
            self.handle_election_timeout();
        }
    }

    /// Handles a vote reply from the current term. Replies from other terms do not reach this
    /// method: a reply from an older term is dropped, and a reply from a newer term ends the
    /// election.
    pub(crate) fn handle_request_vote_reply(&mut self, from: MemberId, reply: RequestVoteReply) {
        let ServerState::Candidate(candidate) = &self.state else {
            return;
        };
        if reply.granted && reply.number == candidate.request.number {
            self.count_vote(from);
        }
    }

    /// Counts the candidate's own vote once it is durable.
    pub(crate) fn count_own_vote(&mut self) {
        let own = self.common.config.id;
        if self.common.disk.is_hard_state_durable() && self.common.vote == Some(own) {
            self.count_vote(own);
        }
    }

    fn count_vote(&mut self, voter: MemberId) {
        let ServerState::Candidate(candidate) = &mut self.state else {
            return;
        };
        let votes = &mut candidate.votes;
        votes.insert(voter);
        let membership = self.common.log.membership();
        if !membership.has_quorum_of(|id| votes.contains(&id)) {
            return;
        }
        if candidate.request.kind == VoteKind::PreVote {
            // Do not start the election if this replica has lost entries that it acknowledged. Its
            // log then fails the up-to-date check that it applies to every candidate, so it cannot
            // vote for itself.
            let common = &self.common;
            if common.may_campaign() && common.is_up_to_date(common.log.last()) {
                self.become_candidate(VoteKind::Vote);
            }
        } else if votes.contains(&self.common.config.id) {
            // The candidate's own vote is durable, which shows that its disk works.
            self.become_leader();
        }
    }

    /// Handles TimeoutNow, with which the leader transfers leadership to this replica (thesis
    /// §3.10).
    pub(crate) fn handle_timeout_now(&mut self, from: MemberId) {
        let common = &self.common;
        if common.leader == Some(from) && common.is_eligible_to_lead() && common.may_campaign() {
            let transfer = RaftEvent::ElectionStarted(Campaign::Transfer(from.replica));
            self.common.out.events.push(transfer);
            self.become_candidate(VoteKind::Transfer);
        }
    }

    fn become_leader(&mut self) {
        let common = &mut self.common;
        common.leader = Some(common.config.id);
        common.leaderless_terms = 0;
        common.crash = None;
        common.election_timer.stop();
        common.heartbeat_timer.start(common.now.monotonic);
        common.last_contact = common.now.monotonic;
        common.reads.restart();
        self.state = ServerState::Leader(Leader::new(common));
    }
}

impl Common {
    /// Returns whether this replica may request votes, which it does not while its disk is stalled.
    /// Its role is irrelevant, because even a learner or a witness may have the only up-to-date
    /// log.
    fn may_campaign(&self) -> bool {
        let election = self.config.timing.election_nanos();
        let hangs = |since| self.now.monotonic.saturating_sub(since) >= election;
        !self.is_removed && !self.disk.busy_since.is_some_and(hangs)
    }

    fn other_voters(&self) -> Vec<MemberId> {
        let voters = self.log.membership().voting_ids();
        voters.filter(|&voter| voter != self.config.id).collect()
    }

    // ANCHOR: is_up_to_date
    /// Returns whether a log that ends at `last` is at least as up-to-date as this replica's log
    /// (Raft §5.4.1). If this replica acknowledged entries and later lost them, the comparison
    /// treats those entries as still being in its log.
    fn is_up_to_date(&self, last: LogId) -> bool {
        last >= self.log.last() && Some(last) >= self.lost_up_to
    }
    // ANCHOR_END: is_up_to_date

    /// Returns a rejection if the candidate's log, which ends at `last`, is not up-to-date.
    fn check_up_to_date(&self, last: LogId) -> Option<VoteRejection> {
        (!self.is_up_to_date(last)).then_some(VoteRejection::StaleLog(last))
    }

    fn report_rejection(&mut self, candidate: MemberId, reason: VoteRejection) {
        let event = RaftEvent::VoteRejected(candidate.replica, reason);
        self.out.events.push(event);
    }

    fn vote_for(&mut self, candidate: MemberId) {
        self.vote = Some(candidate);
        self.disk.save_hard_state();
    }

    /// Returns whether this replica must reject vote requests, either because the leader is alive
    /// or because the leader may still rely on this replica's lease promise.
    fn supports_leader(&self) -> bool {
        self.has_live_leader() || self.now.monotonic < self.promised_until
    }

    /// Returns whether this replica is the leader or has received a message from the leader within
    /// the configured election timeout. The effective one would let a distant voter delay the
    /// election of a near candidate.
    fn has_live_leader(&self) -> bool {
        let is_recent = self.since_last_contact() < self.config.timing.election;
        self.leader
            .is_some_and(|leader| leader == self.config.id || is_recent)
    }

    /// Returns the time since the last message from a leader.
    pub(crate) fn since_last_contact(&self) -> Duration {
        Duration::from_nanos(self.now.monotonic.saturating_sub(self.last_contact))
    }
}

impl RequestVote {
    fn reply(&self, granted: bool) -> Body {
        Body::RequestVoteReply(RequestVoteReply {
            number: self.number,
            sent: self.sent,
            kind: self.kind,
            granted,
        })
    }
}
