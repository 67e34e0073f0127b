//! Leader queries: those that local callers have sent, and those that this replica must answer as
//! the leader.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use little_raft_core::{Input, Now, Question};

use crate::after;
use crate::error::ReadError;
use crate::pending::{Answer, Wait};
use crate::flight_recorder::RecordedRaft;
use crate::requests::completions::Completions;

/// The maximum number of pending queries from local callers.
const COUNT_MAX: usize = 1 << 14;

/// The unanswered leader queries.
#[derive(Default)]
pub struct LeaderQueries {
    /// The queries from local callers, by number.
    asked: BTreeMap<u64, (Bytes, Answer<Bytes, ReadError>)>,
    /// Their total size in bytes.
    bytes: usize,
    /// The time at which to resend them. A query or its response can be lost, with or without a
    /// leader failure.
    repeat_at: u64,
    /// Queries to this leader that wait for their index to be applied.
    to_answer: VecDeque<Question>,
}

impl LeaderQueries {
    /// Returns whether one more query is within the limits. A single query always is.
    pub fn has_room_for(&self, question: &[u8], bytes_max: usize) -> bool {
        let is_full = self.bytes > 0 && self.bytes + question.len() > bytes_max;
        self.asked.len() < COUNT_MAX && !is_full
    }

    /// Sends a caller's query to the leader.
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

    /// Resends all pending queries.
    pub fn repeat(&mut self, now: Now, raft: &mut RecordedRaft) {
        self.repeat_at = after(now, raft.config().timing.election);
        for (number, (question, _)) in &self.asked {
            raft.step(now, Input::Ask(*number, question.clone()));
        }
    }

    /// Returns when to resend the queries, or `u64::MAX` if there are none.
    pub fn repeat_at(&self) -> u64 {
        if self.asked.is_empty() {
            u64::MAX
        } else {
            self.repeat_at
        }
    }

    /// Delivers the leader's response, if the caller is still waiting.
    pub fn answered(&mut self, number: u64, text: Bytes, ended: &mut Completions) {
        if let Some((question, answer)) = self.asked.remove(&number) {
            self.bytes -= question.len();
            ended.add(move || answer.send(Ok(text)));
        }
    }

    /// Queues a query that this leader has received.
    pub fn add(&mut self, question: Question) {
        self.to_answer.push_back(question);
    }

    /// Removes and returns the queries whose index is at most `applying`, the last index passed to
    /// the applier.
    pub fn ready(&mut self, applying: u64) -> impl Iterator<Item = Question> {
        let count = self.to_answer.partition_point(|query| query.index <= applying);
        self.to_answer.drain(..count)
    }

    /// Removes the queries that have timed out.
    pub fn forget_expired(&mut self) {
        self.asked.retain(|_, (_, answer)| !answer.is_over());
        self.bytes = self
            .asked
            .values()
            .map(|(question, _)| question.len())
            .sum();
    }

    /// Fails all queries from local callers, because the engine is stopping.
    pub fn stop(&mut self, error: &ReadError, ended: &mut Completions) {
        for (_, answer) in std::mem::take(&mut self.asked).into_values() {
            let error = error.clone();
            ended.add(move || answer.send(Err(error)));
        }
    }

    /// Returns the number of pending queries from local callers.
    pub fn open(&self) -> usize {
        self.asked.len()
    }
}
