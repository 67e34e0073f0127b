//! Questions to the leader beside the log. Its state machine answers them from memory.
//!
//! The leader answers like it serves a read: after a round of heartbeats that began when the question was there (rule 8).
//! So a deposed leader promises nothing that its successor doesn't know of. A question may be lost, and then it is asked again.

use bytes::Bytes;

use crate::ReplicaId;
use crate::message::Body;
use crate::raft::{Common, Raft, ServerState};
use crate::reads::Reader;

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
    /// Takes in what the state machine says to a question. The answer leaves only if this replica still leads in the same term:
    /// only then its own round of heartbeats has confirmed the question.
    pub(crate) fn answer(&mut self, question: &Question, answer: Bytes) {
        let leads = matches!(self.state, ServerState::Leader(_));
        if !leads || question.term != self.common.term {
            return;
        }
        match question.from == self.common.config.id {
            true => self.common.out.answers.push((question.number, answer)),
            false => {
                let answer = Body::Answer(question.number, answer);
                self.common.send(question.from, answer);
            }
        }
    }
}

impl Common {
    /// Asks the leader, which may be this replica.
    pub(crate) fn ask(&mut self, number: u64, question: Bytes) {
        match self.leader {
            Some(leader) if leader == self.config.id => {
                self.take_question(leader, number, question)
            }
            Some(leader) => self.send(leader, Body::Ask(number, question)),
            None => {}
        }
    }

    /// On a leader: lets a question wait for the next round of heartbeats. A witness has no state machine, and leaves the question
    /// to its successor.
    pub(crate) fn take_question(&mut self, from: ReplicaId, number: u64, question: Bytes) {
        if !self.config.witness {
            self.reads.add(Reader::Question {
                from,
                number,
                question,
            });
        }
    }
}
