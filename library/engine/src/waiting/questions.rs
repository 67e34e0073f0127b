//! Questions to the leader's state machine: those that users ask here, and those that this leader has to answer.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use little_raft_core::{Input, Now, Question};

use crate::after;
use crate::error::ReadError;
use crate::pending::{Answer, Wait};
use crate::recorded::RecordedRaft;
use crate::waiting::ended::EndedWaits;

/// The most questions of this replica's users that may wait (rule 12).
const COUNT_MAX: usize = 1 << 14;

/// The questions that are not answered yet.
#[derive(Default)]
pub struct Questions {
    /// The questions of this replica's users, by number.
    asked: BTreeMap<u64, (Bytes, Answer<Bytes, ReadError>)>,
    /// The sum of their lengths.
    bytes: usize,
    /// When they are asked again. A question or its answer may be lost, with the leader or without.
    repeat_at: u64,
    /// The questions to this leader that wait until their index is applied.
    to_answer: VecDeque<Question>,
}

impl Questions {
    /// Returns whether one more query is within the limits. A single query always is.
    pub fn has_room_for(&self, question: &[u8], bytes_max: usize) -> bool {
        let is_full = self.bytes > 0 && self.bytes + question.len() > bytes_max;
        self.asked.len() < COUNT_MAX && !is_full
    }

    /// Asks the leader a user's question.
    pub fn ask(
        &mut self,
        now: Now,
        raft: &mut RecordedRaft,
        number: u64,
        question: Bytes,
        answer: Answer<Bytes, ReadError>,
    ) {
        if self.asked.is_empty() {
            self.repeat_at = after(now, raft.config().timing.election);
        }
        raft.step(now, Input::Ask(number, question.clone()));
        answer.set_timeout_error(ReadError::NoLeader);
        self.bytes += question.len();
        self.asked.insert(number, (question, answer));
    }

    /// Asks all questions again.
    pub fn repeat(&mut self, now: Now, raft: &mut RecordedRaft) {
        self.repeat_at = after(now, raft.config().timing.election);
        for (number, (question, _)) in &self.asked {
            raft.step(now, Input::Ask(*number, question.clone()));
        }
    }

    /// Returns when the questions are to be asked again; `u64::MAX` if there are none.
    pub fn repeat_at(&self) -> u64 {
        if self.asked.is_empty() {
            u64::MAX
        } else {
            self.repeat_at
        }
    }

    /// Gives the leader's answer to the user, if one still waits for it.
    pub fn answered(&mut self, number: u64, text: Bytes, ended: &mut EndedWaits) {
        if let Some((question, answer)) = self.asked.remove(&number) {
            self.bytes -= question.len();
            ended.add(move || answer.send(Ok(text)));
        }
    }

    /// Adds a question to this leader.
    pub fn add(&mut self, question: Question) {
        self.to_answer.push_back(question);
    }

    /// Takes out the questions whose index is at most `applying`, the last index that the applier was given.
    pub fn ready(&mut self, applying: u64) -> impl Iterator<Item = Question> {
        let count = self.to_answer.partition_point(|query| query.index <= applying);
        self.to_answer.drain(..count)
    }

    /// Forgets the questions whose time is over.
    pub fn forget_expired(&mut self) {
        self.asked.retain(|_, (_, answer)| !answer.is_over());
        self.bytes = self
            .asked
            .values()
            .map(|(question, _)| question.len())
            .sum();
    }

    /// Fails all questions of this replica's users, because the engine stops.
    pub fn stop(&mut self, error: &ReadError, ended: &mut EndedWaits) {
        for (_, answer) in std::mem::take(&mut self.asked).into_values() {
            let error = error.clone();
            ended.add(move || answer.send(Err(error)));
        }
    }

    /// Returns how many users wait.
    pub fn open(&self) -> usize {
        self.asked.len()
    }
}
