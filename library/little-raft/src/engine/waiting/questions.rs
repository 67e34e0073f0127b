//! Questions to the leader's state machine: those that users ask here, and those that this leader has to answer.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use little_raft_core::Question;

use crate::engine::waiting::ended::EndedWaits;
use crate::error::ReadError;
use crate::pending::Answer;

/// The questions that are not answered yet.
#[derive(Default)]
pub struct Questions {
    /// The users who wait for the leader's answer, by ticket. A later ticket has a later deadline.
    asked: BTreeMap<u64, (u64, Answer<Bytes, ReadError>)>,
    /// The questions to this leader that wait until their index is applied.
    to_answer: VecDeque<Question>,
}

impl Questions {
    /// Adds a user who waits for the answer to the question with this ticket.
    pub fn ask(&mut self, ticket: u64, deadline: u64, answer: Answer<Bytes, ReadError>) {
        self.asked.insert(ticket, (deadline, answer));
    }

    /// Ends the wait for the question with this ticket. Returns `false` if there is none.
    pub fn end(
        &mut self,
        ticket: u64,
        outcome: Result<Bytes, ReadError>,
        ended: &mut EndedWaits,
    ) -> bool {
        let Some((_, answer)) = self.asked.remove(&ticket) else {
            return false;
        };
        ended.add(move || answer.send(outcome));
        true
    }

    /// Adds a question to this leader.
    pub fn add(&mut self, question: Question) {
        self.to_answer.push_back(question);
    }

    /// Takes out the questions whose index is at most `applying`, the last index that the applier was given.
    pub fn ready(&mut self, applying: u64) -> impl Iterator<Item = Question> {
        let count = self.to_answer.partition_point(|it| it.index <= applying);
        self.to_answer.drain(..count)
    }

    /// Ends the waits whose time is over. The question or its answer was lost.
    pub fn expire(&mut self, now: u64, error: &ReadError, ended: &mut EndedWaits) {
        while let Some(first) = self.asked.first_entry()
            && first.get().0 <= now
        {
            let (_, answer) = first.remove();
            let error = error.clone();
            ended.add(move || answer.send(Err(error)));
        }
    }

    /// Returns when [`expire`](Self::expire) has something to do.
    pub fn deadline(&self) -> u64 {
        let first = self.asked.first_key_value();
        first.map_or(u64::MAX, |(_, (deadline, _))| *deadline)
    }

    /// Returns how many users wait.
    pub fn open(&self) -> usize {
        self.asked.len()
    }
}
