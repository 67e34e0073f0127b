//! Accepts user requests, and completes the requests that are not answered by the applier.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::{Input, Now, Rejection};

use super::Engine;
use crate::error::{ReadError, Unavailable};
use crate::inputs::TransferRequest;
use crate::pending::{Responder, Wait};
use crate::raw::RawStateMachine;
use crate::requests::changes::ChangeRequest;
use crate::requests::reads::ReadTask;
use crate::time::{after, is_due};

/// The number of election timeouts that a failover with one split vote can take.
const FAILOVER_TIMEOUTS: u32 = 5;

impl<M: RawStateMachine> Engine<M> {
    pub(super) fn proposal_rejected(&mut self, now: Now, number: u64, rejection: Rejection) {
        if rejection == Rejection::PrefixInUse {
            self.numbers.change_prefix(number);
        }
        let ended = &mut self.outputs.ended;
        self.proposals.rejected(now, number, &rejection, ended);
        self.changes
            .rejected(now, number, rejection, &self.raft, ended);
    }

    /// Accepts a read that must observe the entry at `index`, or the current commit index if
    /// `index` is `None`.
    pub(super) fn read(&mut self, now: Now, index: Option<u64>, task: Box<dyn ReadTask<M>>) {
        if self.reads.open() >= self.config.max_reads {
            return self.reject_read(task);
        }
        // The deadline still applies after the read has been passed to a busy applier.
        self.default_deadlines
            .add(after(now, self.config.timeout), task.wait().expirable());
        match index {
            Some(index) => self.reads.await_index(index, task),
            None => self.reads.add(task),
        }
    }

    pub(super) fn read_answered(&mut self, ticket: u64, index: Result<u64, Rejection>) {
        let Some(task) = self.reads.answered(ticket) else {
            return;
        };
        match index {
            Ok(index) => self.reads.await_index(index, task),
            Err(_) => self.reject_read(task),
        }
    }

    fn reject_read(&mut self, task: Box<dyn ReadTask<M>>) {
        self.outputs
            .ended
            .add(move || task.fail(Unavailable::Busy.into()));
    }

    pub(super) fn query_leader(
        &mut self,
        now: Now,
        query: Bytes,
        answer: Responder<Bytes, ReadError>,
    ) {
        let max_bytes = self.config.max_proposal_bytes;
        if !self.queries.has_room_for(&query, max_bytes) {
            let error = Unavailable::Busy.into();
            return self.outputs.ended.add(move || answer.send(Err(error)));
        }
        self.default_deadlines
            .add(after(now, self.config.timeout), answer.expirable());
        let number = self.numbers.take();
        self.queries
            .submit_query(now, &mut self.raft, number, query, answer);
    }

    pub(super) fn change_members(&mut self, now: Now, request: ChangeRequest) {
        self.deadlines
            .add(after(now, request.timeout), request.answer.expirable());
        self.changes.add(now, request);
    }

    /// Starts a leadership transfer. It times out after two election timeouts: one for the target
    /// to catch up, and one for the election. A follower allows a third one for its request.
    pub(super) fn transfer_leadership(&mut self, now: Now, request: TransferRequest) {
        let Some(leader) = self.raft.leader() else {
            let outcome = Err(Unavailable::NoLeader.into());
            return self.outputs.ended.add(move || request.answer.send(outcome));
        };
        let targets = self
            .raft
            .followers()
            .filter(|it| request.to.is_none_or(|to| to == it.id.replica));
        let timeout = targets
            .map(|it| it.election_timeout)
            .fold(self.raft.election_timeout(), Duration::max);
        let end = after(
            now,
            (2 + u32::from(leader != self.raft.config().id)) * timeout,
        );
        self.deadlines.add(end, request.answer.expirable());
        self.raft.step(now, Input::TransferLeadership(request.to));
        self.transfers.push((request, leader));
        self.end_transfers();
    }

    /// Completes the transfers whose target has become leader.
    pub(super) fn end_transfers(&mut self) {
        let Some(leader) = self.raft.leader() else {
            return;
        };
        for (request, former) in mem::take(&mut self.transfers) {
            if request
                .to
                .map_or(leader != former, |to| to == leader.replica)
            {
                self.outputs
                    .ended
                    .add(move || request.answer.send(Ok(leader.replica)))
            } else {
                self.transfers.push((request, former))
            }
        }
    }

    /// Returns the time at which the next request expires.
    pub(super) fn next_expiry(&self) -> Option<u64> {
        let default = self
            .default_deadlines
            .earliest()
            .map(|at| at.saturating_add(self.extension()));
        default.into_iter().chain(self.deadlines.earliest()).min()
    }

    /// Returns how much longer than usual a failover would take, in nanoseconds. A timeout at most
    /// doubles, so that the client of a partitioned replica can try another one.
    fn extension(&self) -> u64 {
        let increase = self.raft.election_timeout() - self.raft.config().timing.election;
        self.config
            .timeout
            .min(FAILOVER_TIMEOUTS * increase)
            .as_nanos() as u64
    }

    /// Fails each expired request with its timeout error.
    pub(super) fn expire(&mut self, now: Now) {
        if !is_due(self.next_expiry(), now) {
            return;
        }
        if let Some(cause) = self.rejected.clone().map(Unavailable::Rejected) {
            self.proposals.explain_no_leader(&cause.clone().into());
            self.reads.explain_no_leader(&cause.into());
        }
        let extended = now.monotonic.saturating_sub(self.extension());
        let ended = &mut self.outputs.ended;
        if self.deadlines.expire(now.monotonic, ended)
            | self.default_deadlines.expire(extended, ended)
        {
            self.proposals.forget_expired();
            self.reads.forget_expired();
            self.queries.forget_expired();
            self.changes.forget_expired();
            self.transfers
                .retain(|(transfer, _)| !transfer.answer.is_over());
        }
    }
}
