//! The reads that wait: first for a read index from the algorithm, then until that index is applied (rule 8).

use std::collections::VecDeque;

use little_raft_core::{Input, Now};

use crate::error::ReadError;
use crate::pending::Wait;
use crate::recorded::RecordedRaft;
use crate::waiting::ended::EndedWaits;

/// A read of the state machine, run once it may be served.
pub trait ReadTask<M>: Send {
    /// Reads the state machine, which has applied all entries up to `applied`.
    fn run(self: Box<Self>, machine: &M, applied: u64);
    /// Ends the read with an error.
    fn fail(self: Box<Self>, error: ReadError);
    /// The wait of its user.
    fn wait(&self) -> &dyn Wait<ReadError>;
}

/// The reads that are not served yet.
pub struct Reads<M> {
    /// Reads that wait for a leader, in order of arrival.
    unsent: VecDeque<Box<dyn ReadTask<M>>>,
    /// Reads that the algorithm was asked about, in rising order of tickets.
    asked: VecDeque<(u64, Box<dyn ReadTask<M>>)>,
    /// Reads that have their index, in rising order of it.
    confirmed: VecDeque<(u64, Box<dyn ReadTask<M>>)>,
    last_ticket: u64,
}

impl<M: 'static> Reads<M> {
    /// No reads.
    pub fn new() -> Self {
        Self {
            unsent: VecDeque::new(),
            asked: VecDeque::new(),
            confirmed: VecDeque::new(),
            last_ticket: 0,
        }
    }

    /// Adds a read that needs a read index.
    pub fn add(&mut self, task: Box<dyn ReadTask<M>>) {
        task.wait().set_timeout_error(ReadError::NoLeader);
        self.unsent.push_back(task);
    }

    /// Asks the algorithm about the new reads, once a leader is known. The algorithm asks the next leader again by itself.
    pub fn send(&mut self, now: Now, raft: &mut RecordedRaft) {
        if raft.leader().is_none() {
            return;
        }
        while let Some(task) = self.unsent.pop_front() {
            let ticket = self.ask(now, raft);
            self.asked.push_back((ticket, task));
        }
    }

    /// Asks the algorithm for a read index. Returns the ticket.
    pub fn ask(&mut self, now: Now, raft: &mut RecordedRaft) -> u64 {
        self.last_ticket += 1;
        raft.step(now, Input::Read(self.last_ticket));
        self.last_ticket
    }

    /// Takes out the read that the algorithm has answered, if it still waits.
    pub fn answered(&mut self, ticket: u64) -> Option<Box<dyn ReadTask<M>>> {
        let at = self.asked.binary_search_by_key(&ticket, |(key, _)| *key);
        self.asked.remove(at.ok()?).map(|(_, task)| task)
    }

    /// Adds a read that is served once `index` is applied, whoever leads.
    pub fn await_index(&mut self, index: u64, task: Box<dyn ReadTask<M>>) {
        task.wait()
            .set_timeout_error(ReadError::NotReached { index });
        let at = self.confirmed.partition_point(|(read_index, _)| *read_index <= index);
        self.confirmed.insert(at, (index, task));
    }

    /// Returns the lowest index that a read waits for.
    pub fn first_index(&self) -> Option<u64> {
        self.confirmed.front().map(|(index, _)| *index)
    }

    /// Takes out the reads whose index is at most `applying`, the last index that the applier was given.
    pub fn ready(&mut self, applying: u64) -> impl Iterator<Item = Box<dyn ReadTask<M>>> {
        let count = self.confirmed.partition_point(|(read_index, _)| *read_index <= applying);
        let ready = self.confirmed.drain(..count).map(|(_, task)| task);
        ready.inspect(|task| task.wait().set_timeout_error(ReadError::MachineBusy))
    }

    /// Forgets the reads whose time is over.
    pub fn forget_expired(&mut self) {
        self.unsent.retain(|task| !task.wait().is_over());
        self.asked.retain(|(_, task)| !task.wait().is_over());
        self.confirmed.retain(|(_, task)| !task.wait().is_over());
    }

    /// Sets the error for the reads that no leader has confirmed when their time is over.
    pub fn explain_no_leader(&self, error: &ReadError) {
        for task in self.asked.iter().map(|(_, task)| task).chain(&self.unsent) {
            task.wait().set_timeout_error(error.clone());
        }
    }

    /// Returns how many reads wait.
    pub fn open(&self) -> usize {
        self.unsent.len() + self.asked.len() + self.confirmed.len()
    }

    /// Ends all of them, because the replica stops.
    pub fn stop(&mut self, error: &ReadError, ended: &mut EndedWaits) {
        let numbered = self.asked.drain(..).chain(self.confirmed.drain(..));
        for task in numbered.map(|(_, task)| task).chain(self.unsent.drain(..)) {
            let error = error.clone();
            ended.add(move || task.fail(error));
        }
    }
}
