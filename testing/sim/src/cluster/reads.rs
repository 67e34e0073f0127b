//! The kinds of reads, and the state that each kind must observe.

use std::fmt::Debug;

use littleraft::Pending;
use littleraft::error::ReadError;
use littleraft::membership::ReplicaId;
use littleraft::raw::RawStateMachine;
use littleraft::request::StaleRead;

use super::clients::Operation;
use super::world::World;
use crate::clock::MILLI;
use crate::report::Violation;

/// The allowance for message and disk latency.
const SLACK_NANOS: u64 = 100 * MILLI;

/// A pending read, with the minimum index that it must observe.
pub(super) enum Read {
    ByToken(u64, Pending<u64, ReadError>),
    Stale(u64, Pending<StaleRead<()>, ReadError>),
}

impl Read {
    pub(super) fn is_ready(&self) -> bool {
        match self {
            Self::ByToken(_, pending) => pending.is_ready(),
            Self::Stale(_, pending) => pending.is_ready(),
        }
    }

    /// Returns the read's coverage label if the read succeeded, `None` if it failed, or a violation
    /// if it observed a state older than its minimum index.
    pub(super) fn ended(self) -> Result<Option<&'static str>, Violation> {
        let (invariant, floor, result) = match self {
            Self::ByToken(floor, pending) => ("reads by token", floor, pending.wait()),
            Self::Stale(floor, pending) => (
                "stale reads",
                floor,
                pending.wait().map(|read| read.applied),
            ),
        };
        match result {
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
    /// Reads the local state, and checks that the replica does not understate its staleness.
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
        let floor = running.applied();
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
        let pending = self.with_replica(id, |_, replica| replica.read_stale(|_| ()));
        let read = pending.map(|pending| Operation::Read(Read::Stale(floor, pending)));
        self.clients.open.extend(read);
    }
}
