//! Questions to the leader beside the log. Its state machine answers them from memory.
//!
//! The leader answers like it serves a read: after a round of heartbeats that began when the question was there (rule 8).
//! So a deposed leader promises nothing that its successor doesn't know of. A question may be lost, and then it is asked again.

use bytes::Bytes;

use crate::message::Body;
use crate::raft::{Common, Raft, ServerState};
use crate::reads::Reader;
use crate::{Refusal, ReplicaId};

/// A question that this leader must answer. A quorum has confirmed that it leads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Question {
    /// The replica that asks.
    pub from: ReplicaId,
    /// The number of the question. It is unique to that replica.
    pub number: u64,
    /// The leader's term.
    pub term: u64,
    /// The state machine must have applied this index before it answers.
    pub index: u64,
    /// The time that a new entry would have got, in nanoseconds since 1970.
    pub time: u64,
    /// The question.
    pub question: Bytes,
}

impl Raft {
    /// Asks the leader, which may be this replica.
    pub(crate) fn ask(&mut self, ticket: u64, question: Bytes) {
        let common = &mut self.common;
        let refusal = if common.config.witness {
            Refusal::Witness
        } else if let Some(leader) = common.leader {
            match common.open_forward(ticket, question.len()) {
                Some(number) if matches!(self.state, ServerState::Leader(_)) => {
                    return common.take_question(leader, number, question);
                }
                Some(number) => return common.send(leader, Body::Ask(number, question)),
                None => Refusal::Busy,
            }
        } else {
            Refusal::NoLeader
        };
        common.out.proposed.push((ticket, Err(refusal)));
    }

    /// Takes in what the state machine says to a question. The answer leaves only if this replica still leads in the same term:
    /// only then its own round of heartbeats has confirmed the question.
    pub(crate) fn answer(&mut self, question: &Question, answer: Bytes) {
        let leads = matches!(self.state, ServerState::Leader(_));
        if !leads || question.term != self.common.term {
            return;
        }
        match question.from == self.common.config.id {
            true => self.common.handle_answer(question.number, answer),
            false => {
                let answer = Body::Answer(question.number, answer);
                self.common.send(question.from, answer);
            }
        }
    }
}

impl Common {
    /// On a leader: lets a question wait for the next round of heartbeats.
    pub(crate) fn take_question(&mut self, from: ReplicaId, number: u64, question: Bytes) {
        if self.config.witness {
            // The next leader has a state machine.
            let refusal = Body::ForwardReply(number, Err(Refusal::Transferring));
            return self.send(from, refusal);
        }
        self.reads.add(Reader::Question {
            from,
            number,
            question,
        });
    }

    pub(crate) fn handle_answer(&mut self, number: u64, answer: Bytes) {
        if let Some(ticket) = self.close_forward(number) {
            self.out.answers.push((ticket, answer));
        }
    }
}
