//! Pending linearizable reads. Each read waits for a read index from the Raft core, and then for
//! that index to be applied.

use std::collections::VecDeque;

use littleraft_core::{Input, Now, Raft};

use crate::error::{ReadError, Unavailable};
use crate::pending::Wait;
use crate::requests::completions::Completions;

/// A read of the state machine, which runs once it is safe to serve.
pub trait ReadTask<M>: Send {
    /// Reads the state machine, which has applied all entries up to `applied`.
    fn run(self: Box<Self>, machine: &M, applied: u64);
    /// Fails the read.
    fn fail(self: Box<Self>, error: ReadError);
    /// Returns the handle for timing out the read.
    fn wait(&self) -> &dyn Wait<ReadError>;
}

/// The reads that have not been served yet.
pub struct Reads<M> {
    /// Reads that wait for a leader, in order of arrival.
    unsent: VecDeque<Box<dyn ReadTask<M>>>,
    /// Reads that wait for a read index, ordered by ticket.
    sent: VecDeque<(u64, Box<dyn ReadTask<M>>)>,
    /// Reads that wait for their index to be applied, ordered by index.
    confirmed: VecDeque<(u64, Box<dyn ReadTask<M>>)>,
    last_ticket: u64,
}

impl<M: 'static> Reads<M> {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self {
            unsent: VecDeque::new(),
            sent: VecDeque::new(),
            confirmed: VecDeque::new(),
            last_ticket: 0,
        }
    }

    /// Adds a read that needs a read index.
    pub fn add(&mut self, task: Box<dyn ReadTask<M>>) {
        task.wait().set_timeout_error(Unavailable::NoLeader.into());
        self.unsent.push_back(task);
    }

    /// Requests read indices for new reads, if a leader is known. The core repeats the requests
    /// after a leader change.
    pub fn send(&mut self, now: Now, raft: &mut Raft) {
        if raft.leader().is_none() {
            return;
        }
        while let Some(task) = self.unsent.pop_front() {
            self.last_ticket += 1;
            raft.step(now, Input::Read(self.last_ticket));
            self.sent.push_back((self.last_ticket, task));
        }
    }

    /// Removes and returns the read with this ticket, if it is still pending.
    pub fn answered(&mut self, ticket: u64) -> Option<Box<dyn ReadTask<M>>> {
        let at = self.sent.binary_search_by_key(&ticket, |(key, _)| *key);
        self.sent.remove(at.ok()?).map(|(_, task)| task)
    }

    /// Adds a read that is served once `index` is applied, regardless of leader changes.
    pub fn await_index(&mut self, index: u64, task: Box<dyn ReadTask<M>>) {
        task.wait()
            .set_timeout_error(Unavailable::NotReached(index).into());
        let at = self
            .confirmed
            .partition_point(|(read_index, _)| *read_index <= index);
        self.confirmed.insert(at, (index, task));
    }

    /// Returns the lowest index that a read waits for.
    pub fn first_index(&self) -> Option<u64> {
        self.confirmed.front().map(|(index, _)| *index)
    }

    /// Removes and returns the reads whose index is at most `applying`, the last index passed to
    /// the applier.
    pub fn ready(&mut self, applying: u64) -> impl Iterator<Item = Box<dyn ReadTask<M>>> {
        let count = self
            .confirmed
            .partition_point(|(read_index, _)| *read_index <= applying);
        let ready = self.confirmed.drain(..count).map(|(_, task)| task);
        ready.inspect(|task| {
            task.wait()
                .set_timeout_error(Unavailable::MachineBusy.into())
        })
    }

    /// Removes the reads that have timed out.
    pub fn forget_expired(&mut self) {
        self.unsent.retain(|task| !task.wait().is_over());
        self.sent.retain(|(_, task)| !task.wait().is_over());
        self.confirmed.retain(|(_, task)| !task.wait().is_over());
    }

    /// Sets the timeout error of the reads that no leader has confirmed yet.
    pub fn explain_no_leader(&self, error: &ReadError) {
        for task in self.sent.iter().map(|(_, task)| task).chain(&self.unsent) {
            task.wait().set_timeout_error(error.clone());
        }
    }

    /// Returns the number of pending reads.
    pub fn open(&self) -> usize {
        self.unsent.len() + self.sent.len() + self.confirmed.len()
    }

    /// Fails all reads, because the replica is stopping.
    pub fn stop(&mut self, error: &ReadError, ended: &mut Completions) {
        let numbered = self.sent.drain(..).chain(self.confirmed.drain(..));
        for task in numbered.map(|(_, task)| task).chain(self.unsent.drain(..)) {
            let error = error.clone();
            ended.add(move || task.fail(error));
        }
    }
}
