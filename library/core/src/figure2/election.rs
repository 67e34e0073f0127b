//! Figure 2 of the Raft paper: "RequestVote RPC", the election timeout of "Followers", and the
//! rules for "Candidates" (Raft §5.2).
//!
//! ```text
//!              election timeout,                 votes from
//!              and a successful pre-vote         a quorum
//!   Follower ---------------------> Candidate --------------> Leader
//!      ^                             |  |  ^                     |
//!      |                             |  +--+ election timeout    |
//!      +--- a leader or a higher term +--------- a higher term --+
//! ```
//!
//! Each election is preceded by a *pre-vote* (thesis §9.6), a trial run that uses the candidate
//! state but changes no term or vote. To read basic Raft, assume that it always succeeds.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::extensions::timeouts;
use crate::figure2::leader::Leader;
use crate::figure2::server::{Server, ServerState};
use crate::message::{Body, RequestVote, RequestVoteReply, VoteKind};
use crate::{LogId, MemberId, Raft, RaftEvent, VoteRejection};

/// The state of a candidate, during a pre-vote or an election.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Candidate {
    /// The request that was sent to all voters.
    pub(crate) request: RequestVote,
    /// The replicas that have granted it.
    votes: BTreeSet<MemberId>,
}

impl Raft {
    /// Figure 2, RequestVote RPC, step 2: handles a request from the current term.
    pub(crate) fn handle_request_vote(&mut self, from: MemberId, request: RequestVote) {
        let last_log = request.last_log;
        let rejection = match self.server.voted_for {
            // Vote for at most one candidate per term...
            Some(other) if other != from => Some(VoteRejection::Voted(other.replica)),
            // Extension: once the term has a leader, the election is over. This replica may have
            // lost the record of its vote.
            None if self.follower.has_leader() => {
                Some(VoteRejection::HasLeader(self.server.leader_id()))
            }
            // ...and only if its log is at least as up-to-date as this one.
            _ if !self.is_up_to_date(last_log) => Some(VoteRejection::StaleLog(last_log)),
            _ => None,
        };
        if let Some(rejection) = rejection {
            return self.reject_vote(from, &request, rejection);
        }
        let server = &mut self.server;
        if server.voted_for.is_none() {
            server.vote_for(from);
            server.timeouts.follow_candidate(request.timeout_estimate); // Extension
            // Figure 2, Followers, rule 2: granting a vote postpones this replica's own election.
            server.reset_election_timer();
        }
        // Persist the vote before replying, even if the request is a duplicate.
        server.send_once_durable(from, request.reply(true));
    }

    /// Replies that the vote is not granted.
    pub(crate) fn reject_vote(
        &mut self,
        to: MemberId,
        request: &RequestVote,
        reason: VoteRejection,
    ) {
        let server = &mut self.server;
        server.report(RaftEvent::VoteRejected(to.replica, reason));
        server.send_once_durable(to, request.reply(false));
        self.campaign_for_log(reason); // Extension
    }

    /// Returns whether a log that ends at `last_log` is at least as up-to-date as this replica's
    /// log (Raft §5.4.1). Positions are compared by term first, and then by index.
    pub(crate) fn is_up_to_date(&self, last_log: LogId) -> bool {
        // Extension: entries that this replica has acknowledged and then lost count too.
        last_log >= self.server.log.last() && last_log >= self.lost_data.lost_up_to()
    }

    /// Figure 2, Followers, rule 2, and Candidates, rule 4: starts a new election when the election
    /// timeout elapses. Once a quorum has granted the pre-vote, [`count_vote`](Self::count_vote)
    /// calls [`become_candidate`](Self::become_candidate).
    pub(crate) fn handle_election_timeout(&mut self) {
        self.server.reset_election_timer();
        // Extension: a replica that has granted the leader a lease waits until it expires.
        if !self.promise.is_binding(&self.server) {
            self.start_pre_vote(); // Thesis §9.6
        }
    }

    /// Figure 2, Candidates, rule 1: increments the term, votes for itself, resets the election
    /// timer, and requests votes from all other voters.
    pub(crate) fn become_candidate(&mut self, kind: VoteKind) {
        // This enters the new term, and resets the election timer because it ends the pre-vote.
        self.become_follower(self.server.current_term + 1, None);
        self.server.vote_for(self.server.config.id);
        let request = self.start_campaign(kind);
        for voter in self.server.other_voters() {
            // The term, the vote and the last log position in the request must be durable before
            // the request is sent. The write of the vote includes all pending entries.
            let request = Body::RequestVote(request);
            self.server.send_once_durable(voter, request);
        }
    }

    /// Enters the candidate state, and returns the request to send to the other voters.
    pub(crate) fn start_campaign(&mut self, kind: VoteKind) -> RequestVote {
        let request = RequestVote {
            last_log: self.server.log.last(),
            kind,
            rpc_id: self.server.next_rpc_id(),
            sent_at: self.server.now,
            timeout_estimate: self.server.timeouts.estimate(), // Extension
        };
        let votes = BTreeSet::new();
        self.state = ServerState::Candidate(Candidate { request, votes });
        request
    }

    /// Counts a vote, if it answers the request of the current election.
    pub(crate) fn handle_request_vote_reply(&mut self, from: MemberId, reply: RequestVoteReply) {
        let ServerState::Candidate(candidate) = &self.state else {
            return;
        };
        if reply.vote_granted && reply.rpc_id == candidate.request.rpc_id {
            self.count_vote(from);
        }
    }

    /// Counts the candidate's own vote once it is durable.
    pub(crate) fn count_own_vote(&mut self) {
        let own_id = self.server.config.id;
        if self.server.disk.is_hard_state_durable() && self.server.voted_for == Some(own_id) {
            self.count_vote(own_id);
        }
    }

    /// Figure 2, Candidates, rule 2: a candidate with the votes of a majority becomes the leader.
    /// Rule 3, for a candidate that another replica has defeated, is in `follower.rs`.
    pub(crate) fn count_vote(&mut self, voter: MemberId) {
        let ServerState::Candidate(candidate) = &mut self.state else {
            return;
        };
        let votes = &mut candidate.votes;
        votes.insert(voter);
        let membership = self.server.membership();
        if !membership.has_quorum_of(|id| votes.contains(&id)) {
            return;
        }
        if candidate.request.kind == VoteKind::PreVote {
            if self.may_start_election() {
                self.become_candidate(VoteKind::Vote);
            }
        } else if votes.contains(&self.server.config.id) {
            // The candidate's own vote is durable, which shows that its disk works.
            self.become_leader();
        }
    }

    fn become_leader(&mut self) {
        let server = &mut self.server;
        server.leader = Some(server.config.id);
        server.last_contact = server.now;
        server.election_timer.stop();
        // Figure 2, Leaders, rule 1: the first heartbeats are due immediately.
        server.heartbeat_timer.start(server.now);
        server.reads.restart(); // Thesis §6.4
        server.timeouts.record_leader(server.now); // Extension
        self.state = ServerState::Leader(Leader::new(server));
    }
}

impl Server {
    /// Restarts the election timer with a random duration between one and two election timeouts,
    /// so that split votes are rare (Raft §5.2).
    pub(crate) fn reset_election_timer(&mut self) {
        let now = self.now;
        let timeout = timeouts::next_election(self, now);
        // Extension: eligible replicas start their elections first.
        let minimum = timeout * if self.is_eligible_to_lead() { 1 } else { 2 };
        let deadline = now + minimum + self.random.duration_below(timeout);
        self.election_timer.start(deadline);
    }

    fn vote_for(&mut self, candidate: MemberId) {
        self.voted_for = Some(candidate);
        self.disk.save_hard_state();
    }

    pub(crate) fn other_voters(&self) -> Vec<MemberId> {
        let voters = self.membership().voting_ids();
        voters.filter(|&voter| voter != self.config.id).collect()
    }
}

impl RequestVote {
    /// Returns the reply, which repeats the fields that identify this request.
    pub(crate) fn reply(&self, vote_granted: bool) -> Body {
        Body::RequestVoteReply(RequestVoteReply {
            rpc_id: self.rpc_id,
            sent_at: self.sent_at,
            kind: self.kind,
            vote_granted,
            time: None,
            timer_wait: None,
        })
    }
}
