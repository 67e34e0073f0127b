//! The reads that wait: first for a read index from the algorithm, then until that index is applied (rule 8).

use std::collections::VecDeque;
use std::sync::Arc;

use crate::engine::waiting::ended::EndedWaits;
use crate::error::{ReadError, Refused};
use crate::pending::Limit;

/// A read of the state machine, run once it may be served.
pub trait ReadTask<M>: Send {
    /// Reads the state machine, which has applied all entries up to `applied`.
    fn run(self: Box<Self>, machine: &M, applied: u64);
    /// Ends the read with an error.
    fn fail(self: Box<Self>, error: ReadError);
    /// Lets somebody end the wait before the read is served, if it can be ended.
    fn limit(&self) -> Option<Arc<dyn Limit>> {
        None
    }
}

/// A read that waits for its read index.
pub struct Asked<M> {
    ticket: u64,
    deadline: u64,
    task: Box<dyn ReadTask<M>>,
}

/// A read that has its read index, and waits until it is applied.
struct Confirmed<M> {
    index: u64,
    deadline: u64,
    task: Box<dyn ReadTask<M>>,
}

/// The reads that are not served yet.
pub struct Reads<M> {
    /// Reads that the algorithm must be asked about, in order of arrival. There may be no leader yet.
    parked: VecDeque<(u64, Box<dyn ReadTask<M>>)>,
    /// Reads that the algorithm was asked about, in rising order of tickets.
    asked: VecDeque<Asked<M>>,
    /// Reads that have their index, in rising order of it.
    confirmed: VecDeque<Confirmed<M>>,
}

impl<M> Default for Reads<M> {
    fn default() -> Self {
        Self {
            parked: VecDeque::new(),
            asked: VecDeque::new(),
            confirmed: VecDeque::new(),
        }
    }
}

impl<M: 'static> Reads<M> {
    /// Adds a read that the algorithm must be asked about.
    pub fn park(&mut self, deadline: u64, task: Box<dyn ReadTask<M>>) {
        self.parked.push_back((deadline, task));
    }

    /// Takes out the oldest read that the algorithm must be asked about.
    pub fn unpark(&mut self) -> Option<(u64, Box<dyn ReadTask<M>>)> {
        self.parked.pop_front()
    }

    /// Adds a read that the algorithm was asked about, with this ticket.
    pub fn ask(&mut self, ticket: u64, deadline: u64, task: Box<dyn ReadTask<M>>) {
        self.asked.push_back(Asked {
            ticket,
            deadline,
            task,
        });
    }

    /// Handles the algorithm's answer: the read index, or `None` if there is no leader now.
    pub fn answered(&mut self, ticket: u64, index: Option<u64>) {
        let found = self.asked.binary_search_by_key(&ticket, |it| it.ticket);
        let Some(asked) = found.ok().and_then(|at| self.asked.remove(at)) else {
            return;
        };
        match index {
            Some(index) => self.await_index(index, asked.deadline, asked.task),
            None => self.park(asked.deadline, asked.task),
        }
    }

    /// Adds a read that is served once `index` is applied, whoever leads.
    pub fn await_index(&mut self, index: u64, deadline: u64, task: Box<dyn ReadTask<M>>) {
        let at = self.confirmed.partition_point(|it| it.index <= index);
        let read = Confirmed {
            index,
            deadline,
            task,
        };
        self.confirmed.insert(at, read);
    }

    /// Takes out the reads whose index is at most `applying`, the last index that the applier was given.
    pub fn ready(&mut self, applying: u64) -> impl Iterator<Item = Box<dyn ReadTask<M>>> {
        let count = self.confirmed.partition_point(|it| it.index <= applying);
        self.confirmed.drain(..count).map(|it| it.task)
    }

    /// Ends the reads whose time is over.
    pub fn expire(
        &mut self,
        now: u64,
        applied: u64,
        refused: Option<&Refused>,
        ended: &mut EndedWaits,
    ) {
        for asked in std::mem::take(&mut self.asked) {
            if asked.deadline <= now {
                let error = ReadError::no_leader(refused);
                ended.add(move || asked.task.fail(error));
            } else {
                self.asked.push_back(asked);
            }
        }
        for read in std::mem::take(&mut self.confirmed) {
            if read.deadline <= now {
                let index = read.index;
                let error = ReadError::NotReached { index, applied };
                ended.add(move || read.task.fail(error));
            } else {
                self.confirmed.push_back(read);
            }
        }
        if self.parked.iter().all(|(deadline, _)| *deadline > now) {
            return;
        }
        for (deadline, task) in std::mem::take(&mut self.parked) {
            if deadline <= now {
                let error = ReadError::no_leader(refused);
                ended.add(move || task.fail(error));
            } else {
                self.parked.push_back((deadline, task));
            }
        }
    }

    /// Returns when [`expire`](Self::expire) has something to do.
    pub fn deadline(&self) -> u64 {
        let asked = self.asked.front().map_or(u64::MAX, |asked| asked.deadline);
        let parked = self
            .parked
            .front()
            .map_or(u64::MAX, |(deadline, _)| *deadline);
        let confirmed = self.confirmed.iter().map(|it| it.deadline).min();
        asked.min(parked).min(confirmed.unwrap_or(u64::MAX))
    }

    /// Whether reads wait for a leader.
    pub fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    /// Returns how many reads wait.
    pub fn open(&self) -> usize {
        self.parked.len() + self.asked.len() + self.confirmed.len()
    }

    /// Ends all of them.
    pub fn fail_all(&mut self, error: ReadError, ended: &mut EndedWaits) {
        let parked = self.parked.drain(..).map(|(_, task)| task);
        let asked = self.asked.drain(..).map(|it| it.task);
        let confirmed = self.confirmed.drain(..).map(|it| it.task);
        for task in parked.chain(asked).chain(confirmed) {
            let error = error.clone();
            ended.add(move || task.fail(error));
        }
    }
}
