//! The pending reads, and the commit index that each read must observe.

use std::collections::{BTreeMap, BTreeSet};

use littleraft_core::{ReplicaId, State};

use crate::invariants::{Invariant, ensure};
use crate::replica::Replica;

/// The way in which a read was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Answered {
    /// By the leader, after a round of heartbeats.
    Leader,
    /// By the leader, immediately under its lease.
    Lease,
    /// By a follower.
    Follower,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Reads {
    /// For each pending read, the replica that received it and the commit index at that time.
    open: BTreeMap<u64, (ReplicaId, u64)>,
    /// The read that was requested in the current step.
    newest: Option<u64>,
    pub(crate) answered: BTreeSet<Answered>,
}

impl Reads {
    pub(crate) fn requested(&mut self, ticket: u64, at: ReplicaId, committed: u64) {
        self.open.insert(ticket, (at, committed));
        self.newest = Some(ticket);
    }

    /// Discards the pending reads of a replica that crashed.
    pub(crate) fn crashed(&mut self, id: ReplicaId) {
        self.open.retain(|_, (at, _)| *at != id);
    }

    /// Checks that a read observes all entries that were committed when it was requested, and no
    /// uncommitted ones.
    pub(crate) fn answered(
        &mut self,
        replica: &Replica,
        answers: &[(u64, u64)],
        committed: u64,
    ) -> Result<(), Invariant> {
        let asked_now = self.newest.take();
        for (ticket, index) in answers {
            let Some((at, before)) = self.open.remove(ticket) else {
                return Err(Invariant::Reads);
            };
            ensure(at == replica.id(), Invariant::Reads)?;
            ensure((before..=committed).contains(index), Invariant::Reads)?;
            let leads = replica.raft.state() == State::Leader;
            self.answered.insert(match leads {
                true if asked_now == Some(*ticket) => Answered::Lease,
                true => Answered::Leader,
                false => Answered::Follower,
            });
        }
        Ok(())
    }
}
