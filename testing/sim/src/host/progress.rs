//! A summary of a replica's state.

use littleraft_core::{Raft, ReplicaId, State};

/// The part of the algorithm's state that the simulator reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) state: State,
    pub(crate) term: u64,
    pub(crate) leader: Option<ReplicaId>,
    /// The last index of the log.
    pub(crate) last: u64,
    pub(crate) durable: u64,
    pub(crate) committed: u64,
    /// The time of the replica's last contact with the cluster, measured on the replica's monotonic
    /// clock. It is zero if there has been no contact since startup.
    pub(crate) contact: u64,
}

impl Progress {
    /// Returns the progress of a replica that started at `started_at`. Until the replica's first
    /// contact with the cluster, the core reports `started_at` as the time of last contact.
    pub(crate) fn of(raft: &Raft, started_at: u64) -> Self {
        let contact = raft.last_contact().as_nanos();
        Self {
            state: raft.state(),
            term: raft.term(),
            leader: raft.leader().map(|leader| leader.replica),
            last: raft.last().index,
            durable: raft.durable_index(),
            committed: raft.commit_index(),
            contact: if contact > started_at { contact } else { 0 },
        }
    }
}
