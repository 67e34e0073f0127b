//! Checks that replicas persist before replying: any state that a message reports must already be
//! on the sender's disk.

use littleraft_core::message::{AppendOutcome, Body, VoteKind};
use littleraft_core::{HardState, Message};

use super::Step;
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

/// Checks that a replica votes at most once per term, even across restarts (Raft §5.2).
pub(super) fn check_vote(
    step: &Step<'_>,
    before: HardState,
    after: HardState,
) -> Result<(), Violation> {
    let is_first = before.voted_for.is_none() || after.voted_for == before.voted_for;
    let holds = after.current_term > before.current_term
        || after.current_term == before.current_term && is_first;
    ensure(holds, "one vote per term", || {
        format!("hard state of {} changed from {before:?} to {after:?}", step.id)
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
