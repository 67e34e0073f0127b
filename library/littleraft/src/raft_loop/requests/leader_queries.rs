//! Leader queries: those that local callers have sent, and those that this leader must answer.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use littleraft_core::{ClusterTime, Input, Instant, LeaderQuery, LogId};

use crate::error::ReadError;
use crate::raft_loop::shared_core::Core;
use crate::runtime::channel::Sender;
use crate::runtime::limit::Limit;
use crate::runtime::panics::contain_panic;
use crate::runtime::pending::Responder;
use crate::state_machine::context::Context;
use crate::state_machine::raw::RawStateMachine;
use crate::workers::Report;
use crate::workers::apply::StateRead;
use crate::workers::calls::Call;

pub(crate) struct LeaderQueries {
    /// The unanswered queries of local callers, by number.
    sent: BTreeMap<u64, (Bytes, Responder<Bytes, ReadError>)>,
    /// When they are resent. A query or its response can be lost even if the leader does not fail.
    repeat_at: Option<Instant>,
    /// Limits the queries that wait for this replica's state machine.
    received: Arc<Limit>,
    max_answer_bytes: usize,
}

impl LeaderQueries {
    pub(crate) fn new(max_answer_bytes: usize) -> Self {
        Self {
            sent: BTreeMap::new(),
            repeat_at: None,
            received: Limit::standard(None),
            max_answer_bytes,
        }
    }

    pub(crate) fn send(
        &mut self,
        core: &mut Core,
        query: Bytes,
        responder: Responder<Bytes, ReadError>,
    ) {
        if self.sent.is_empty() {
            self.repeat_at = Some(core.now.monotonic + core.raft.election_timeout());
        }
        let number = core.next_number();
        core.step(Input::Query(number, query.clone()));
        self.sent.insert(number, (query, responder));
    }

    /// Resends all pending queries.
    pub(crate) fn repeat(&mut self, core: &mut Core) {
        self.repeat_at = Some(core.now.monotonic + core.raft.election_timeout());
        for (number, (query, _)) in &self.sent {
            core.step(Input::Query(*number, query.clone()));
        }
    }

    /// Returns when [`repeat`](Self::repeat) is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if self.sent.is_empty() { None } else { self.repeat_at }
    }

    pub(crate) fn handle_answer(&mut self, number: u64, answer: Option<Bytes>) {
        if let Some((_, responder)) = self.sent.remove(&number) {
            responder.send(answer.ok_or(ReadError::Panicked));
        }
    }

    pub(crate) fn handle_oversized(&mut self, number: u64, bytes: u64) {
        if let Some((_, responder)) = self.sent.remove(&number) {
            responder.send(Err(ReadError::Invalid(format!(
                "the answer to the leader query is too large (limit: {} bytes, size: {bytes} \
                 bytes); query it in parts",
                self.max_answer_bytes
            ))));
        }
    }

    pub(crate) fn forget_expired(&mut self) {
        self.sent.retain(|_, (_, responder)| !responder.ticket().is_over());
    }

    /// Returns the read that answers a query. At the limit, its sender has to repeat the query.
    pub(crate) fn accept<M: RawStateMachine>(
        &self,
        query: LeaderQuery,
        version: u32,
        reports: Sender<Report>,
    ) -> Option<StateRead<M>> {
        let permit = self.received.acquire(query.query.len())?;
        let max_bytes = self.max_answer_bytes;
        Some(StateRead {
            index: query.index,
            ticket: None,
            is_stale: false,
            call: Call::Method("handle_query"),
            run: Box::new(move |machine: &M, _| {
                let position = LogId::new(query.index, query.term);
                let context = Context::at(position, ClusterTime::from_nanos(query.time), version);
                let answer =
                    contain_panic("handle_query", || machine.handle_query(&query.query, &context));
                reports.send(match answer {
                    Ok(answer) if answer.len() > max_bytes => {
                        Report::Oversized(query, answer.len() as u64)
                    }
                    _ => Report::Raft(Input::QueryResponse(query, answer.ok())),
                });
                drop(permit);
                None
            }),
        })
    }
}
