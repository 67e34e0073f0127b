//! Checks that replicas persist before replying: the vote, the term and the length of the log that
//! a message reports must already be on the sender's disk. `durability.rs` checks the entries.

use littleraft_core::Message;
use littleraft_core::message::{AppendOutcome, Body, VoteKind};

use super::image::LogImage;
use crate::report::{Violation, ensure};

pub(super) fn check(sends: &[Message], disk: &LogImage) -> Result<(), Violation> {
    let premature = sends.iter().find(|message| !is_persisted(disk, message));
    ensure(premature.is_none(), "persist before reply", || {
        let hard_state = disk.hard_state;
        let last = disk.last();
        format!(
            "{premature:?} was sent before the state it depends on was durable: the disk had \
             only {hard_state:?} and a log up to {last}"
        )
    })
}

fn is_persisted(disk: &LogImage, message: &Message) -> bool {
    let vote = disk.hard_state.voted_for.filter(|_| disk.hard_state.current_term == message.term);
    let has_voted = |candidate| vote == Some(candidate);
    match &message.body {
        Body::RequestVote(vote) => vote.kind == VoteKind::PreVote || has_voted(message.from),
        Body::RequestVoteReply(reply) => {
            reply.kind == VoteKind::PreVote || !reply.vote_granted || has_voted(message.to)
        }
        Body::AppendEntriesReply(reply) => match reply.outcome {
            AppendOutcome::Matched(index) => {
                disk.hard_state.current_term >= message.term && disk.last().index >= index.0
            }
            AppendOutcome::Heartbeat => disk.hard_state.current_term >= message.term,
            AppendOutcome::Rejected { .. } => true,
        },
        _ => true,
    }
}
