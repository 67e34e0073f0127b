//! Tracks the votes in each election and the voters' last log positions.

use std::collections::BTreeMap;

use little_raft::cluster::ReplicaId;
use little_raft::raw::LogId;
use little_raft::status::{Event, RaftEvent, State};
use little_raft_dashboard::frame::Text;
use little_raft_tools::record::TimedEvent;
use little_raft_tools::record::player::{self, Body, Message, VoteKind};

/// The votes of all elections.
#[derive(Debug, Default)]
pub struct Votes {
    /// For each candidate and term, the candidate's last log position and the votes received before
    /// it became leader.
    elections: BTreeMap<(ReplicaId, u64), (LogId, Vec<ReplicaId>)>,
    /// For each voter and term, the voter's last log position when it voted.
    logs: BTreeMap<(ReplicaId, u64), LogId>,
}

impl Votes {
    /// Records a vote that `voter` grants.
    pub fn sent(&mut self, voter: &player::Raft, message: &Message) {
        if is_vote(player::body(message)) {
            let key = (message.from, message.term);
            self.logs.entry(key).or_insert(voter.last());
        }
    }

    /// Records a vote that `candidate` receives.
    pub fn arrived(&mut self, candidate: &player::Raft, message: &Message) {
        let term = message.term;
        let counts = candidate.state() == State::Candidate && candidate.term() == term;
        if counts && is_vote(player::body(message)) {
            let election = self.elections.entry((message.to, term));
            let (_, voters) = election.or_insert_with(|| (candidate.last(), Vec::new()));
            if !voters.contains(&message.from) {
                voters.push(message.from);
            }
        }
    }

    /// If the event is an election win, returns a suffix for its text that lists the voters.
    pub fn reason(&self, timed: &TimedEvent) -> Option<Text> {
        let Event::Raft(RaftEvent::Leadership { term, state, .. }) = &timed.event else {
            return None;
        };
        let election = self.elections.get(&(timed.replica, *term));
        let (last, voters) = election.filter(|_| *state == State::Leader)?;
        let names: Vec<String> = voters.iter().map(ToString::to_string).collect();
        let mut en = format!(
            ": {} voted for it. Its log ends at {last}",
            names.join(", ")
        );
        let mut zh = format!("：{} 投票给它。它的日志到 {last} 为止", names.join("、"));
        for voter in voters {
            if let Some(last) = self.logs.get(&(*voter, *term)) {
                en += &format!("; the log of {voter} ends at {last}");
                zh += &format!("，{voter} 的到 {last} 为止");
            }
        }
        Some(Text { en, zh })
    }
}

fn is_vote(body: &Body) -> bool {
    matches!(body, Body::RequestVoteReply(reply) if reply.granted && reply.kind != VoteKind::PreVote)
}
