//! The status that the admin endpoint reports.

use littleraft::config::Timing;
use littleraft::membership::{Member, ReplicaId};
use littleraft::status::Status;
use serde::{Deserialize, Serialize};

/// A summary of a replica's [`Status`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub cluster: u64,
    pub id: ReplicaId,
    pub leader: Option<ReplicaId>,
    pub term: u64,
    pub committed: u64,
    pub applied: u64,
    pub members: Vec<Member>,
    pub timing: Timing,
    /// The reason why the replica is unhealthy, if it is.
    pub problem: Option<String>,
}

impl Report {
    pub fn new(status: &Status) -> Self {
        Self {
            cluster: status.cluster_id,
            id: status.id,
            leader: status.leader,
            term: status.term,
            committed: status.committed,
            applied: status.applied,
            members: status.members.to_vec(),
            timing: status.cluster_timing.unwrap_or(status.timing),
            problem: problem(status),
        }
    }
}

fn problem(status: &Status) -> Option<String> {
    let repair = status.repair.as_ref();
    if let Some(error) = &status.apply_error {
        Some(error.to_string())
    } else if let Some(repair) = repair.filter(|repair| repair.finished_at.is_none()) {
        Some(format!("repairing: {}", repair.cause))
    } else if let Some(error) = &status.snapshot_error {
        Some(format!("snapshots fail: {error}"))
    } else if !status.is_voter {
        Some("not a voter yet".into())
    } else {
        status.leader.is_none().then(|| "no leader".into())
    }
}
