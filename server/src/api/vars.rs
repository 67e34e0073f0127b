//! The `/debug/vars` endpoint, with the subset of etcd's process and Raft variables that applies to
//! this server.
//!
//! The command line is omitted because it may contain secrets and this endpoint is unauthenticated.
//! Go's memory statistics are omitted too.

use littleraft::membership::ReplicaId;
use littleraft::status::{Follower, State, Status};
use rustix::process::{Resource, getrlimit};
use serde_json::{Map, Value, json};

/// Returns the body of `/debug/vars`.
pub(super) fn vars(status: &Status) -> Value {
    let state = match status.state {
        State::Follower => "StateFollower",
        State::PreCandidate => "StatePreCandidate",
        State::Candidate => "StateCandidate",
        State::Leader => "StateLeader",
    };
    let followers = status.followers.iter();
    let progress: Map<_, _> =
        followers.map(|follower| (hex(follower.id), progress(follower))).collect();
    json!({
        "file_descriptor_limit": getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        "raft.status": {
            "id": hex(status.id),
            "term": status.term,
            "commit": status.committed,
            "lead": status.leader.map_or("0".into(), hex),
            "raftState": state,
            "applied": status.applied,
            "progress": progress,
        },
    })
}

fn progress(follower: &Follower) -> Value {
    let state = if follower.needs_snapshot { "StateSnapshot" } else { "StateReplicate" };
    json!({ "match": follower.durable, "state": state })
}

fn hex(id: ReplicaId) -> String {
    format!("{id:x}")
}
