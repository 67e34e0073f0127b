//! The page `/debug/vars`: what etcd says there of itself and its Raft, as far as both have it.
//!
//! The command line is left out: it may have secrets, and this page needs no login. So is the memory of Go's runtime.

use little_raft::cluster::ReplicaId;
use little_raft::status::{Follower, State, Status};
use rustix::process::{Resource, getrlimit};
use serde_json::{Map, Value, json};

/// Returns the content of the page.
pub(super) fn vars(status: &Status) -> Value {
    let state = match status.state {
        State::Follower => "StateFollower",
        State::PreCandidate => "StatePreCandidate",
        State::Candidate => "StateCandidate",
        State::Leader => "StateLeader",
    };
    let followers = status.followers.iter();
    let progress: Map<_, _> = followers.map(|follower| (hex(follower.id), progress(follower))).collect();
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
    let state = match follower.needs_snapshot {
        true => "StateSnapshot",
        false => "StateReplicate",
    };
    json!({ "match": follower.durable, "state": state })
}

fn hex(id: ReplicaId) -> String {
    format!("{:x}", id.0)
}
