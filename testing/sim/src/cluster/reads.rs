//! Reads of all kinds, and what each of them must see.

use std::fmt::Debug;

use little_raft::Pending;
use little_raft::cluster::ReplicaId;
use little_raft::error::ReadError;
use little_raft::raw::RawStateMachine;
use little_raft_engine::{Answer, ReadTask, Wait};

use super::clients::Operation;
use super::probe::Probe;
use super::world::World;
use crate::clock::MILLI;
use crate::report::Violation;

/// Messages and slow disks take up to this time.
const SLACK_NANOS: u64 = 100 * MILLI;

/// A read without an answer yet. It must see all up to an index.
pub(super) struct Read {
    /// The invariant that a wrong answer violates.
    invariant: &'static str,
    /// The last index that it must see.
    floor: u64,
    pending: Pending<u64, ReadError>,
}

struct Look(Answer<u64, ReadError>);

/// Returns a read that reports the last index that it sees.
pub(super) fn look<M>() -> (Pending<u64, ReadError>, Box<dyn ReadTask<Probe<M>>>) {
    let (answer, pending) = Answer::new();
    (pending, Box::new(Look(answer)))
}

impl<M> ReadTask<Probe<M>> for Look {
    fn run(self: Box<Self>, _: &Probe<M>, applied: u64) {
        self.0.send(Ok(applied));
    }
    fn fail(self: Box<Self>, error: ReadError) {
        self.0.send(Err(error));
    }
    fn wait(&self) -> &dyn Wait<ReadError> {
        &self.0
    }
}

impl Read {
    /// Returns a read that must see all up to `floor`.
    pub(super) fn new<M>(
        invariant: &'static str,
        floor: u64,
    ) -> (Self, Box<dyn ReadTask<Probe<M>>>) {
        let (pending, task) = look();
        let read = Self {
            invariant,
            floor,
            pending,
        };
        (read, task)
    }

    pub(super) fn is_ready(&self) -> bool {
        self.pending.is_ready()
    }

    /// Returns the name of a read that was served, or nothing if it failed. If it did not see all that it must, that is
    /// a violation.
    pub(super) fn ended(self) -> Result<Option<&'static str>, Violation> {
        let (invariant, floor) = (self.invariant, self.floor);
        match self.pending.wait() {
            Ok(applied) if applied < floor => {
                let what = format!("one saw all up to {applied}, and must see {floor}");
                Err(Violation { invariant, what })
            }
            ended => Ok(ended.is_ok().then_some(invariant)),
        }
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Reads the local state, as `read_stale` does. The read must not be staler than it says.
    pub(super) fn read_stale(&mut self, id: u64) {
        // A leader counts as in contact since its election. Its disk may have delayed that after the votes arrived.
        let campaign = 2 * self.election_nanos();
        let Some(seat) = self.seats.get_mut(&id) else {
            return;
        };
        let Some(running) = &mut seat.running else {
            return;
        };
        let (read, task) = Read::new("stale reads", running.applied());
        running.read_stale(task);
        let contact = running.progress().contact;
        let is_alone = running.membership().voters().eq([ReplicaId(id)]);
        let heard = seat.clock.shows(seat.heard);
        if contact > heard + campaign + SLACK_NANOS && !is_alone {
            let late = (contact - heard) / MILLI;
            let text =
                format!("replica {id} says to be in contact, {late} ms after it heard anybody");
            self.violate("stale reads", text);
        }
        self.clients.open.push(Operation::Read(read));
        self.schedule(id);
    }
}
