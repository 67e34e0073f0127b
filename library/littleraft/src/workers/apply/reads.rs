//! The applier's reads: when they may see the state, and how long they may delay commands.

use std::time::Duration;

use littleraft_core::LogId;

use super::watches::{Watch, add_watch};
use super::{Applier, ApplyWork};
use crate::error::Unavailable;
use crate::runtime::pending::Ticket;
use crate::state_machine::raw::{Kind, RawStateMachine};
use crate::storage::Storage;
use crate::workers::Report;
use crate::workers::calls::Call;

/// The fraction of the timeout for which the reads of one round may run.
const READ_SHARE: u32 = 8;

/// A read of the state machine.
pub(crate) struct StateRead<M> {
    /// The index that must be applied first.
    pub(crate) index: u64,
    /// The local request, unless the read answers a leader query.
    pub(crate) ticket: Option<Ticket>,
    /// Whether this is a stale read. It has a timeout only while it waits for a readable state, so
    /// it is rejected if applying is paused.
    pub(crate) is_stale: bool,
    pub(crate) call: Call,
    /// Receives the state machine and its applied index. Returns a watch to repeat the read.
    pub(crate) run: Box<dyn FnOnce(&M, u64) -> Option<Watch<M>> + Send>,
}

impl<M> StateRead<M> {
    /// Returns whether the read still needs a result.
    pub(crate) fn is_open(&self) -> bool {
        self.ticket.as_ref().is_none_or(|ticket| !ticket.is_over())
    }
}

/// The time that the reads of this round may still take. Further reads are rejected if newer work
/// is waiting, so that no request waits for more than two rounds.
pub(super) struct ReadBudget {
    left: Duration,
    max: Duration,
}

impl ReadBudget {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { left: Duration::ZERO, max: timeout / READ_SHARE }
    }

    pub(super) fn refill(&mut self) {
        self.left = self.max;
    }

    fn is_exhausted(&self) -> bool {
        self.left.is_zero()
    }

    fn add(&mut self, time: Duration) {
        self.left = self.max.min(self.left + time);
    }

    fn spend(&mut self, time: Duration) {
        self.left = self.left.saturating_sub(time);
    }
}

/// The point from which the state is as new as before the restart, or as the cluster's at the join.
pub(super) struct ReadableFrom {
    index: u64,
    /// The term of that entry, if it may be uncommitted.
    term: Option<u64>,
}

impl ReadableFrom {
    /// Uses the stored commit index, or the position of the join if that is later.
    pub(super) fn new(storage: &Storage) -> Self {
        let stored = &storage.restored.hard_state;
        // The first entry replaces the factory's state.
        let committed = stored.commit_index.max(1);
        match stored.lost_up_to.filter(|joined_at| joined_at.index >= committed) {
            Some(LogId { index, term }) => Self { index, term: Some(term) },
            None => Self { index: committed, term: None },
        }
    }
}

impl<M: RawStateMachine> Applier<M> {
    /// Lets the reads whose index is applied overtake the rest of a slow batch, until they have
    /// exhausted their budget. The duration of the last `slice` is added to that budget, because
    /// under sustained load the work never runs out, and the budget is never reset.
    pub(super) fn prefer_ready_reads(&mut self, slice: Duration) {
        if !self.read_budget.is_exhausted() {
            self.read_budget.add(slice);
            self.queue.prefer_reads(self.applied());
        }
    }

    pub(super) fn read(&mut self, read: StateRead<M>) {
        if read.is_stale && !self.is_readable() {
            return self.postpone(read);
        }
        if let Some(ticket) = &read.ticket
            && self.read_budget.is_exhausted()
            && self.queue.has_new()
        {
            return ticket.reject(Unavailable::Busy);
        }
        let started_at = self.workers.host.coarse_uptime();
        let _timer = self.workers.calls.time(read.call, self.applied());
        let watch = (read.run)(&self.state.machine, self.state.visible_index());
        let watch = watch.filter(|watch| !self.is_readable() || watch.check(&self.state.machine));
        add_watch(&mut self.watches.list, watch);
        self.read_budget.spend(self.workers.host.coarse_uptime() - started_at);
    }

    fn is_readable(&self) -> bool {
        let ReadableFrom { index, term } = self.readable_from;
        // A later leader may have dropped an uncommitted entry, so the log may never reach its
        // index. An entry of a later term follows all entries that were committed before it.
        M::Kind::IS_WITNESS
            || self.state.visible_index() >= index
            || term.is_some_and(|term| self.state.position().term > term)
    }

    fn postpone(&mut self, read: StateRead<M>) {
        if let Some(ticket) = &read.ticket {
            ticket.set_timeout_error(Unavailable::NotReached(self.readable_from.index).into());
            self.workers.report(Report::ReadWaiting(ticket.clone()));
        }
        // The reads time out in order.
        self.early_reads.drain(..self.early_reads.partition_point(|read| !read.is_open()));
        self.early_reads.push(read);
    }

    /// Checks the watches if that is due, and serves the reads that have waited for a readable
    /// state.
    pub(super) fn publish_change(&mut self) {
        if !self.is_readable() {
            return;
        }
        self.watches.handle_change(&self.state.machine, self.applied(), &self.workers);
        for read in self.early_reads.drain(..).filter(StateRead::is_open) {
            self.queue.push(ApplyWork::Read(read));
        }
    }

    /// Runs a check of the watches that was skipped, if there is one.
    pub(super) fn check_watches(&mut self) {
        self.watches.catch_up(&self.state.machine, self.applied(), &self.workers);
    }
}
