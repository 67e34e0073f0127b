//! Leader election (Raft, section 5.2), with a pre-vote (thesis, section 9.6).
//!
//! ```text
//!             election timeout          a quorum would           a quorum
//!                                       vote for it              votes for it
//!  Follower ----------------> Pre-candidate --------> Candidate -------------> Leader
//!     |                                                   ^
//!     +------------- TimeoutNow from the leader ----------+
//! ```
//!
//! Every replica becomes a follower when it learns of a higher term or of the leader of its term. A leader that
//! can't lead any longer also becomes a follower (`leader.rs`).
//!
//! Upholds rule 1 (a vote is durable before it counts) and rule 6 (nobody votes against a live leader).

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::follower::FollowerState;
use crate::leader::Leader;
use crate::message::{Body, RequestVote, RequestVoteReply, VoteKind};
use crate::raft::{Common, Raft, ServerState};
use crate::{Campaign, Position, RaftEvent, ReplicaId, VoteRefusal, codec_struct};

/// The state of a candidate or pre-candidate.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Candidate {
    /// The request to all voters.
    pub(crate) request: RequestVote,
    votes: BTreeSet<ReplicaId>,
}

codec_struct! {
    Candidate { request, votes }
}

impl Raft {
    /// No message from a leader has arrived for an election timeout (Raft, section 5.2).
    pub(crate) fn election_timeout(&mut self) {
        self.common.reset_election_timer();
        if self.common.now.monotonic < self.common.promised_until {
            // Rule 8: a lease promise still holds.
            return;
        }
        let silence = Campaign::Silence(self.common.leader, self.common.silence());
        if self.common.leader.is_some() {
            self.become_follower(self.common.term, None);
        }
        if self.common.may_campaign() {
            self.common.out.events.push(RaftEvent::Campaigns(silence));
            self.become_pre_candidate();
        }
    }

    /// Enters `term`, or stays in it, as a follower of `leader`.
    pub(crate) fn become_follower(&mut self, term: u64, leader: Option<ReplicaId>) {
        let common = &mut self.common;
        assert!(term >= common.term, "the term never goes back");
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
        common.heartbeat_at = u64::MAX;
        common.reset_election_timer();
    }

    /// Asks whether a quorum would vote for this replica in the next term. Only then does the replica begin that term,
    /// so one that was cut off from the others doesn't interrupt their leader.
    fn become_pre_candidate(&mut self) {
        let request = self.start_campaign(self.common.term, VoteKind::PreVote);
        for voter in self.common.other_voters() {
            self.common.send(voter, Body::RequestVote(request));
        }
        self.count_vote(self.common.config.id);
    }

    /// Begins a new term, votes for itself, and asks all others for their votes (Raft, figure 2).
    fn become_candidate(&mut self, kind: VoteKind) {
        let request = self.start_campaign(self.common.term + 1, kind);
        self.common.vote_for(self.common.config.id);
        for voter in self.common.other_voters() {
            // Rule 1: the term, the own vote and the log that the request claims are durable before it leaves.
            let request = Body::RequestVote(request);
            self.common.send_once_durable(voter, request);
        }
    }

    /// Returns the request to all other voters.
    fn start_campaign(&mut self, term: u64, kind: VoteKind) -> RequestVote {
        self.common.forget_newer_bindings();
        // A candidate forgets the leader. Otherwise it would refuse to vote for others while the leader is gone.
        self.become_follower(term, None);
        let request = RequestVote {
            kind,
            ..self.common.pre_vote()
        };
        let votes = BTreeSet::new();
        self.state = ServerState::Candidate(Candidate { request, votes });
        request
    }

    /// RequestVote, receiver (Raft, figure 2). `term` is the candidate's.
    pub(crate) fn handle_request_vote(&mut self, from: ReplicaId, term: u64, request: RequestVote) {
        if request.kind == VoteKind::PreVote {
            return self.handle_pre_vote(from, term, request);
        }
        // Rule 6: while a leader is alive, a candidate does not even raise the term. Rule 8: a lease promise holds in
        // every term, also in one that this replica knows already. A candidate to which the leader transfers leadership
        // needn't wait: that leader has given up its lease (`Leader::has_lease`).
        let is_transfer = request.kind == VoteKind::Transfer;
        if term >= self.common.term && self.common.supports_leader() && !is_transfer {
            let refusal = VoteRefusal::HasLeader(self.common.leader);
            return self.common.report_refusal(from, refusal);
        }
        if !self.common.may_vote() {
            return self.common.report_refusal(from, VoteRefusal::MayNotVote);
        }
        if !self.adopt_term(from, term, false) {
            return;
        }
        let common = &mut self.common;
        let refusal = match common.vote {
            _ if term < common.term => Some(VoteRefusal::OldTerm),
            Some(other) if other != from => Some(VoteRefusal::Voted(other)),
            // This term may have a leader already. Then no vote is needed, and this replica may have lost the one that it
            // gave.
            None if common.follower.has_leader() => Some(VoteRefusal::HasLeader(common.leader)),
            _ => common.reason_of_log(request.last),
        };
        if let Some(refusal) = refusal {
            common.report_refusal(from, refusal);
        } else if common.vote.is_none() {
            common.vote_for(from);
            common.reset_election_timer();
        }
        // Rule 1: a vote leaves once it is durable, also when it is repeated.
        common.send_once_durable(from, request.reply(refusal.is_none()));
        self.campaign_for_log(refusal);
    }

    /// A pre-vote changes nothing here (thesis, section 9.6), unless its term is too far away for a reply.
    fn handle_pre_vote(&mut self, from: ReplicaId, term: u64, request: RequestVote) {
        let supports_leader = self.common.supports_leader();
        if self.common.is_distant(term) {
            if !supports_leader {
                self.adopt_term(from, term, false);
            }
            return;
        }
        let common = &mut self.common;
        let refusal = match common.leader {
            _ if !common.may_vote() => Some(VoteRefusal::MayNotVote),
            leader if supports_leader => Some(VoteRefusal::HasLeader(leader)),
            _ if term < common.term => Some(VoteRefusal::OldTerm),
            _ => common.reason_of_log(request.last),
        };
        if let Some(refusal) = refusal {
            common.report_refusal(from, refusal);
        }
        let reply = request.reply(refusal.is_none());
        // The reply has the higher of the two terms. With a lower one, the candidate would drop it as old; with a
        // higher one, a candidate that is behind learns the term.
        common.send_in_term(term.max(common.term), from, reply);
        self.campaign_for_log(refusal);
    }

    /// A candidate was refused for its older log. A replica that isn't able to lead then campaigns at once: perhaps none
    /// that is able has the newest entries.
    fn campaign_for_log(&mut self, refusal: Option<VoteRefusal>) {
        let Some(VoteRefusal::OldLog(last)) = refusal else {
            return;
        };
        let common = &self.common;
        // A witness whose log begins later can't bring the candidate up to date. Another may, so that one goes first.
        let can_help = !common.config.witness || common.log.base().index <= last.index;
        // Rule 6: a late request of a transfer may come from the leader itself.
        let is_free = matches!(self.state, ServerState::Follower) && !common.has_live_leader();
        if is_free && can_help && !common.is_able_to_lead() {
            self.election_timeout();
        }
    }

    /// The reply is of the current term: an older one was dropped, and a newer one has ended the campaign.
    pub(crate) fn handle_request_vote_reply(&mut self, from: ReplicaId, reply: RequestVoteReply) {
        self.common.initial_member_answered(from);
        let ServerState::Candidate(candidate) = &self.state else {
            return;
        };
        if reply.granted && reply.number == candidate.request.number {
            self.count_vote(from);
        }
    }

    /// Rule 1: a candidate's vote for itself counts once it is durable.
    pub(crate) fn count_own_vote(&mut self) {
        let id = self.common.config.id;
        if self.common.disk.is_hard_state_durable() && self.common.vote == Some(id) {
            self.count_vote(id);
        }
    }

    fn count_vote(&mut self, voter: ReplicaId) {
        let ServerState::Candidate(candidate) = &mut self.state else {
            return;
        };
        let votes = &mut candidate.votes;
        votes.insert(voter);
        let membership = self.common.log.membership();
        if !membership.has_quorum(|id| votes.contains(&id)) {
            return;
        }
        if candidate.request.kind == VoteKind::PreVote {
            // A replica that has lost entries would not vote for itself.
            let common = &self.common;
            if common.may_campaign() && common.is_up_to_date(common.log.last()) {
                self.become_candidate(VoteKind::Vote);
            }
        } else if votes.contains(&self.common.config.id) {
            // The own vote is among them, so this replica's disk works.
            self.become_leader();
        }
    }

    /// The leader transfers leadership to this replica (thesis, section 3.10).
    pub(crate) fn handle_timeout_now(&mut self, from: ReplicaId) {
        let common = &self.common;
        if common.leader == Some(from) && common.is_able_to_lead() && common.may_campaign() {
            let transfer = RaftEvent::Campaigns(Campaign::Transfer(from));
            self.common.out.events.push(transfer);
            self.become_candidate(VoteKind::Transfer);
        }
    }

    fn become_leader(&mut self) {
        let common = &mut self.common;
        common.leader = Some(common.config.id);
        common.leaderless_terms = 0;
        common.election_at = u64::MAX;
        common.heartbeat_at = common.now.monotonic;
        common.last_contact = common.now.monotonic;
        common.reads.restart();
        common.forget_newer_bindings();
        self.state = ServerState::Leader(Leader::new(common));
    }
}

impl Common {
    /// Returns a new request for a pre-vote.
    pub(crate) fn pre_vote(&mut self) -> RequestVote {
        RequestVote {
            number: self.outbox.next_number(),
            kind: VoteKind::PreVote,
            last: self.log.last(),
        }
    }

    pub(crate) fn other_voters(&self) -> Vec<ReplicaId> {
        let voters = self.log.membership().voters();
        voters.filter(|&voter| voter != self.config.id).collect()
    }

    /// Whether a log that ends with `last` is at least as up-to-date as this one (Raft, section 5.4.1). Entries that this replica
    /// has lost count as if it still had them.
    fn is_up_to_date(&self, last: Position) -> bool {
        last >= self.log.last() && Some(last) >= self.lost_up_to
    }

    /// Returns why a candidate whose log ends with `last` gets no vote, if its log is the reason.
    fn reason_of_log(&self, last: Position) -> Option<VoteRefusal> {
        (!self.is_up_to_date(last)).then_some(VoteRefusal::OldLog(last))
    }

    fn report_refusal(&mut self, candidate: ReplicaId, reason: VoteRefusal) {
        let event = RaftEvent::VoteRefused(candidate, reason);
        self.out.events.push(event);
    }

    fn vote_for(&mut self, candidate: ReplicaId) {
        self.vote = Some(candidate);
        self.disk.save_hard_state();
    }

    /// Whether this replica votes for nobody else: a leader is alive (rule 6), or may rely on a lease promise (rule 8).
    fn supports_leader(&self) -> bool {
        self.has_live_leader() || self.now.monotonic < self.promised_until
    }

    /// Whether a message from the leader has arrived within the least election timeout, or this replica leads (rule 6).
    fn has_live_leader(&self) -> bool {
        let is_recent = self.silence() < self.config.timing.election;
        self.leader
            .is_some_and(|leader| leader == self.config.id || is_recent)
    }

    /// The time since the last message from a leader.
    fn silence(&self) -> Duration {
        Duration::from_nanos(self.now.monotonic.saturating_sub(self.last_contact))
    }
}

impl RequestVote {
    fn reply(&self, granted: bool) -> Body {
        Body::RequestVoteReply(RequestVoteReply {
            number: self.number,
            kind: self.kind,
            granted,
        })
    }
}
