//! The pending reads, and the commit index that each read must observe.

use std::collections::{BTreeMap, BTreeSet};

use littleraft_core::{ReplicaId, State};

use crate::invariants::{Invariant, ensure};
use crate::replica::Replica;

/// The way in which a read was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ReadPath {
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
    pending: BTreeMap<u64, (ReplicaId, u64)>,
    /// The read that was requested in the current step.
    newest: Option<u64>,
    pub(crate) paths: BTreeSet<ReadPath>,
}

impl Reads {
    pub(crate) fn record_request(&mut self, ticket: u64, replica_id: ReplicaId, committed: u64) {
        self.pending.insert(ticket, (replica_id, committed));
        self.newest = Some(ticket);
    }

    /// Discards the pending reads of a replica that crashed.
    pub(crate) fn record_crash(&mut self, id: ReplicaId) {
        self.pending.retain(|_, (replica_id, _)| *replica_id != id);
    }

    /// Checks that a read observes all entries that were committed when it was requested, and no
    /// uncommitted ones.
    pub(crate) fn check_results(
        &mut self,
        replica: &Replica,
        results: &[(u64, u64)],
        committed: u64,
    ) -> Result<(), Invariant> {
        let requested_now = self.newest.take();
        for (ticket, index) in results {
            let Some((replica_id, before)) = self.pending.remove(ticket) else {
                return Err(Invariant::Reads);
            };
            ensure(replica_id == replica.id(), Invariant::Reads)?;
            ensure((before..=committed).contains(index), Invariant::Reads)?;
            self.paths.insert(match replica.raft.state() {
                State::Leader if requested_now == Some(*ticket) => ReadPath::Lease,
                State::Leader => ReadPath::Leader,
                _ => ReadPath::Follower,
            });
        }
        Ok(())
    }
}
