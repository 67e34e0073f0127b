//! Delays the results of a leader's log reads, so that its log can change in the meantime.
//!
//! The first poll of a reading task reads the entries, and the second one delivers them. A result
//! from an earlier term is held back until the same entries are requested again.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use littleraft_core::{Fetch, MemberId, Raft, State};
use littleraft_testing::internal::executor::TaskId;

use crate::fault::Fault;

#[derive(Default)]
pub(crate) struct LogReads {
    /// The reads that have no task yet, oldest first.
    requested: VecDeque<Read>,
    reads: BTreeMap<TaskId, Read>,
    /// Whether all results are held back.
    holds_all: bool,
    /// The tasks whose results are no longer held back, and that must be scheduled again.
    pub(crate) released: Vec<TaskId>,
    /// Coverage points reached.
    pub(crate) reached: Vec<&'static str>,
}

struct Read {
    to: MemberId,
    first: u64,
    /// The term of the first entry, at the time of the read.
    first_term: Option<u64>,
    /// The term in which the entries were requested.
    term: u64,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Queued,
    Read,
    Held,
}

impl LogReads {
    /// Records a request of the core, and releases the earlier results for the same entries.
    pub(crate) fn request(&mut self, fetch: &Fetch, raft: &Raft) {
        let Fetch { to, first, .. } = *fetch;
        let first_term = raft.term_at(first);
        self.requested.push_back(Read {
            to,
            first,
            first_term,
            term: raft.term(),
            stage: Stage::Queued,
        });
        if !self.holds_all {
            let released = self.release(|read| (read.to, read.first) == (to, first));
            if released.iter().any(|read| read.first_term != first_term) {
                self.reached.push(Fault::LateRead.name());
            }
        }
    }

    /// Records that a reading task was woken, and returns whether it has already read its entries.
    pub(crate) fn record_wakeup(&mut self, task: TaskId) -> bool {
        let is_known = self.reads.contains_key(&task);
        if !is_known && let Some(read) = self.requested.pop_front() {
            self.reads.insert(task, read);
        }
        is_known
    }

    /// Returns whether a task may be polled now. If not, it is released later.
    pub(crate) fn admit(&mut self, task: TaskId, raft: &Raft) -> bool {
        let Some(read) = self.reads.get_mut(&task) else {
            return true;
        };
        if read.stage == Stage::Queued {
            read.stage = Stage::Read;
            read.first_term = raft.term_at(read.first);
        } else if raft.term() > read.term || self.holds_all {
            read.stage = Stage::Held;
            return false;
        } else {
            if raft.state() == State::Leader && raft.term_at(read.first) != read.first_term {
                self.reached.push("fetched entries no longer in the log");
            }
            self.reads.remove(&task);
        }
        true
    }

    /// Starts or stops holding back the results of the current `term`.
    pub(crate) fn hold_all(&mut self, holds_all: bool, term: u64) {
        self.holds_all = holds_all;
        self.release(|read| !holds_all && read.term == term);
    }

    /// Releases all results, because a stopping member waits for its workers.
    pub(crate) fn stop(&mut self) {
        self.release(|_| true);
        self.released = mem::take(self).released;
    }

    fn release(&mut self, is_due: impl Fn(&Read) -> bool) -> Vec<Read> {
        let reads = mem::take(&mut self.reads).into_iter();
        let (due, others): (BTreeMap<_, _>, _) =
            reads.partition(|(_, read)| read.stage == Stage::Held && is_due(read));
        self.reads = others;
        self.released.extend(due.keys());
        due.into_values().collect()
    }
}
