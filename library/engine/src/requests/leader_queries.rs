//! Leader queries: those that local callers have sent, and those that this replica must answer as
//! the leader.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use littleraft_core::{Input, LeaderQuery, Now, Raft};

use crate::error::{ReadError, Unavailable};
use crate::pending::{Responder, Wait};
use crate::requests::completions::Completions;
use crate::time::after;

/// The maximum number of pending queries from local callers.
const COUNT_MAX: usize = 1 << 14;

/// The unanswered leader queries.
#[derive(Default)]
pub struct LeaderQueries {
    /// The queries from local callers, by number.
    sent: BTreeMap<u64, (Bytes, Responder<Bytes, ReadError>)>,
    /// Their total size in bytes.
    bytes: usize,
    /// The time at which to resend the unanswered queries. A query or its response can be lost even
    /// if the leader does not fail.
    repeat_at: u64,
    /// Queries that this replica has received as the leader. Each query is answered once its index
    /// has been applied.
    to_answer: VecDeque<LeaderQuery>,
}

impl LeaderQueries {
    /// Returns whether adding `query` would stay within the limits. If no query is pending, a query
    /// of any size is accepted.
    pub fn has_room_for(&self, query: &[u8], max_bytes: usize) -> bool {
        let is_full = self.bytes > 0 && self.bytes + query.len() > max_bytes;
        self.sent.len() < COUNT_MAX && !is_full
    }

    /// Sends a caller's query to the leader.
    pub fn submit_query(
        &mut self,
        now: Now,
        raft: &mut Raft,
        number: u64,
        query: Bytes,
        answer: Responder<Bytes, ReadError>,
    ) {
        if self.sent.is_empty() {
            self.repeat_at = after(now, raft.election_timeout());
        }
        raft.step(now, Input::Query(number, query.clone()));
        answer.set_timeout_error(Unavailable::NoLeader.into());
        self.bytes += query.len();
        self.sent.insert(number, (query, answer));
    }

    /// Resends all pending queries.
    pub fn repeat(&mut self, now: Now, raft: &mut Raft) {
        self.repeat_at = after(now, raft.election_timeout());
        for (number, (query, _)) in &self.sent {
            raft.step(now, Input::Query(*number, query.clone()));
        }
    }

    /// Returns when to resend the queries, or `None` if there are none.
    pub fn repeat_at(&self) -> Option<u64> {
        (!self.sent.is_empty()).then_some(self.repeat_at)
    }

    /// Delivers the leader's response, if the caller is still waiting.
    pub fn answered(&mut self, number: u64, text: Option<Bytes>, ended: &mut Completions) {
        if let Some((query, answer)) = self.sent.remove(&number) {
            self.bytes -= query.len();
            ended.add(move || answer.send(text.ok_or(ReadError::Panicked)));
        }
    }

    /// Queues a query that this leader has received.
    pub fn add(&mut self, query: LeaderQuery) {
        self.to_answer.push_back(query);
    }

    /// Removes and returns the queries whose index is at most `applying`, the last index passed to
    /// the applier.
    pub fn ready(&mut self, applying: u64) -> impl Iterator<Item = LeaderQuery> {
        let count = self
            .to_answer
            .partition_point(|query| query.index <= applying);
        self.to_answer.drain(..count)
    }

    /// Removes the queries that have timed out.
    pub fn forget_expired(&mut self) {
        self.sent.retain(|_, (_, answer)| !answer.is_over());
        self.bytes = self.sent.values().map(|(query, _)| query.len()).sum();
    }

    /// Fails all queries from local callers, because the engine is stopping.
    pub fn stop(&mut self, error: &ReadError, ended: &mut Completions) {
        for (_, answer) in std::mem::take(&mut self.sent).into_values() {
            let error = error.clone();
            ended.add(move || answer.send(Err(error)));
        }
    }

    /// Returns the number of pending queries from local callers.
    pub fn open(&self) -> usize {
        self.sent.len()
    }
}
