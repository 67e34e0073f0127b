//! The kinds of reads, and the state that each kind must observe.

use std::fmt::Debug;

use littleraft::Pending;
use littleraft::error::ReadError;
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft_engine::{ReadTask, Responder, Wait};

use super::clients::Operation;
use super::probe::Probe;
use super::world::World;
use crate::clock::MILLI;
use crate::report::Violation;

/// The allowance for message and disk latency.
const SLACK_NANOS: u64 = 100 * MILLI;

/// A pending read that must observe a minimum index.
pub(super) struct Read {
    /// The invariant that a wrong answer violates.
    invariant: &'static str,
    /// The minimum index that the read must observe.
    floor: u64,
    pending: Pending<u64, ReadError>,
}

struct AppliedIndexRead(Responder<u64, ReadError>);

/// Creates a read that returns the applied index it observes.
pub(super) fn look<M>() -> (Pending<u64, ReadError>, Box<dyn ReadTask<Probe<M>>>) {
    let (answer, pending) = Responder::new();
    (pending, Box::new(AppliedIndexRead(answer)))
}

impl<M> ReadTask<Probe<M>> for AppliedIndexRead {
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
    /// Creates a read that must observe at least index `floor`.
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

    /// Returns the read's coverage label if the read succeeded, `None` if it failed, or a violation
    /// if it observed a state older than its minimum index.
    pub(super) fn ended(self) -> Result<Option<&'static str>, Violation> {
        let (invariant, floor) = (self.invariant, self.floor);
        match self.pending.wait() {
            Ok(applied) if applied < floor => {
                let what =
                    format!("a read observed index {applied}, but must observe at least {floor}");
                Err(Violation { invariant, what })
            }
            ended => Ok(ended.is_ok().then_some(invariant)),
        }
    }
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    /// Reads the local state, as `read_stale` does, and checks that the replica does not understate
    /// its staleness.
    pub(super) fn read_stale(&mut self, id: u64) {
        // A new leader counts its election as contact with the cluster, but a slow disk may have
        // delayed the election until well after the votes arrived.
        let campaign = 2 * self.election_nanos();
        let Some(host) = self.hosts.get_mut(&id) else {
            return;
        };
        let Some(running) = &mut host.running else {
            return;
        };
        let (read, task) = Read::new("stale reads", running.applied());
        running.read_stale(task);
        let contact = running.progress().contact;
        let is_alone = running.membership().voters().eq([ReplicaId(id)]);
        let received_at = host.clock.shows(host.received_at);
        if contact > received_at + campaign + SLACK_NANOS && !is_alone {
            let late = (contact - received_at) / MILLI;
            let text = format!(
                "replica {id} reported a contact time {late} ms after the last message \
                     that it received"
            );
            self.violate("stale reads", text);
        }
        self.clients.open.push(Operation::Read(read));
        self.schedule(id);
    }
}
