//! The descriptions of a replica's problem, which reports and readiness probes share.

use littleraft::membership::ReplicaId;
use littleraft_dashboard::diagnosis::Problem;

pub(crate) const SHUTTING_DOWN: &str = "the process is shutting down";

/// Describes the problem of the replica `id`. The text may quote the application's data.
pub(crate) fn describe(id: ReplicaId, problem: Problem<'_>) -> String {
    match problem {
        Problem::Stopped(reason) => format!("stopped: {reason}"),
        Problem::RepairWaiting(reason) => format!("repair is waiting for peers: {reason}"),
        Problem::Joining(reason) => format!("joining: {reason}"),
        Problem::Starting => "the replica is starting".into(),
        Problem::Paused(error) => error.to_string(),
        Problem::DiskFull => "the disk is full".into(),
        Problem::Repairing(cause) => format!("repairing: {cause}"),
        Problem::SnapshotFailing(error) => format!("snapshot problem: {error}"),
        Problem::Moved(address) => {
            let argument = littleraft_input::quote(address);
            format!("moved to {address}; run `member update {id}={argument}`")
        }
        Problem::AwaitsRole => "catching up, or waiting for a change of its role".into(),
        Problem::NoLeader => "no leader".into(),
    }
}
