//! The messages and limits that the endpoint and its clients share.

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft::config::Timing;
use littleraft::membership::{Member, ReplicaId};
use littleraft::status::Status;
use littleraft_dashboard::diagnosis::Problem;
use serde::{Deserialize, Serialize};

use crate::problem::{SHUTTING_DOWN, describe};
use crate::shutdown::is_shutting_down;

/// The timeout of a change, after which its outcome is reported as unknown.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client waits for the start of a response. It exceeds [`CHANGE_TIMEOUT`], so that the
/// client receives the server's more precise error.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(35);
/// The time after which a backup that makes no progress is abandoned.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The HTTP trailer with the reason why a backup is incomplete.
pub(crate) const ERROR_TRAILER: &str = "littleraft-error";

/// The body of a request that changes the membership.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    Add { id: u64, address: String },
    AddLearner { id: u64, address: String },
    Promote { id: u64 },
    Demote { id: u64 },
    Replace { old: u64, id: u64, address: String },
    Remove { id: u64 },
    Update { id: u64, address: String },
    SetPriority { id: u64, priority: u32 },
}

/// A summary of a replica's [`Status`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The id of the cluster, or `None` while the replica has none.
    pub cluster: Option<u64>,
    pub id: ReplicaId,
    pub is_witness: bool,
    pub leader: Option<ReplicaId>,
    pub term: u64,
    pub committed: u64,
    pub applied: u64,
    pub members: Vec<Member>,
    /// The actual addresses of the members that are not at their recorded ones.
    pub moved: BTreeMap<ReplicaId, String>,
    pub timing: Timing,
    /// The reason why the replica is unhealthy, if it is.
    pub problem: Option<String>,
    /// The last digest mismatch. It is not a `problem`, because an upgrade that changes the digest
    /// causes mismatches until all replicas have been restarted.
    pub warning: Option<String>,
    /// The state machine version of the cluster.
    pub state_machine_version: u32,
    /// The state machine version of the replica's binary.
    pub binary_version: u32,
}

impl Report {
    pub fn new(status: &Status, binary_version: u32) -> Self {
        Self {
            cluster: status.cluster_id,
            id: status.id,
            is_witness: status.is_witness(),
            leader: status.leader,
            term: status.term,
            committed: status.committed,
            applied: status.applied,
            members: status.membership.members.clone(),
            moved: status.moved.clone(),
            timing: status.timing,
            problem: problem(status),
            warning: status.digest_mismatch.map(|mismatch| mismatch.to_string()),
            state_machine_version: status.membership.state_machine_version,
            binary_version,
        }
    }
}

/// The status of a host with groups.
#[cfg(any(feature = "cli", feature = "groups"))]
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HostReport {
    pub id: u64,
    /// This host, followed by those with which it shares a group.
    pub hosts: Vec<HostAddress>,
    /// The number of groups, including those that are missing or not running.
    pub groups: usize,
    pub leaders: u64,
    pub is_draining: bool,
    /// The reason why the host is unhealthy, if it is.
    pub problem: Option<String>,
    /// The first few unhealthy groups, each with its problem.
    pub unhealthy: Vec<(u64, String)>,
    /// The first few groups with a digest mismatch, each with its [warning](Report::warning).
    pub warnings: Vec<(u64, String)>,
    /// The state machine version of the host's binary.
    pub state_machine_version: u32,
}

/// Where to find a host.
#[cfg(any(feature = "cli", feature = "groups"))]
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HostAddress {
    pub id: u64,
    /// The peer address.
    pub address: String,
    pub admin_port: Option<u16>,
    /// Whether the reporting host misses its heartbeats.
    pub is_down: bool,
}

/// A group, as one of its hosts sees it.
#[cfg(any(feature = "cli", feature = "groups"))]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GroupReport {
    pub id: u64,
    pub cluster: Option<u64>,
    /// The voters, without witnesses.
    pub hosts: Vec<u64>,
    /// The read replicas.
    pub learners: Vec<u64>,
    pub witnesses: Vec<u64>,
    pub is_deleted: bool,
    /// The version of that membership.
    pub version: u64,
    pub leader: Option<u64>,
}

/// Unlike a readiness probe, a report needs credentials, so it may have the reason for a stop.
fn problem(status: &Status) -> Option<String> {
    let problem = Problem::of(status);
    if is_shutting_down() && !matches!(problem, Some(Problem::Stopped(_))) {
        return Some(SHUTTING_DOWN.into());
    }
    problem.map(|problem| describe(status.id, problem))
}
