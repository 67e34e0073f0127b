//! Converts the state of the cluster to JSON. A replica uses the keys and values of
//! `littleraft_dashboard::frame::Replica`, such as `role` for its membership role, so that the
//! dashboard's components can draw it.

use littleraft_core::State;
use littleraft_scenario::{EntryView, MessageView, ReplicaView, Violation, World};
use serde_json::{Value, json};

/// Describes the cluster after a run whose commands have produced the `transcripts`.
pub fn response(world: &mut World, transcripts: Vec<Vec<String>>) -> Value {
    let replicas: Value = world.replicas().iter().map(replica).collect();
    let messages: Value = world.messages().iter().map(message).collect();
    let violations: Value = world.violations().iter().map(violation).collect();
    json!({
        "replicas": replicas,
        "messages": messages,
        "cut": world.cut_links(),
        "violations": violations,
        "transcripts": transcripts,
    })
}

fn replica(replica: &ReplicaView) -> Value {
    json!({
        "id": replica.id,
        "name": replica.id.to_string(),
        "condition": if replica.state.is_some() { "runs" } else { "down" },
        "state": replica.state.map(state),
        "role": if replica.is_voter { "voter" } else { "learner" },
        "term": replica.term,
        "vote": replica.vote,
        "isDiskHung": replica.is_disk_hung,
        "snapshot": replica.snapshot_index,
        "entries": replica.entries.iter().map(entry).collect::<Value>(),
        "log": {
            "written": replica.snapshot_index + replica.entries.len() as u64,
            "synced": replica.durable,
            "committed": replica.committed,
            "applied": replica.applied,
        },
    })
}

fn state(state: State) -> &'static str {
    match state {
        State::Follower => "follower",
        State::PreCandidate => "pre-candidate",
        State::Candidate => "candidate",
        State::Leader => "leader",
    }
}

fn entry(entry: &EntryView) -> Value {
    json!({
        "index": entry.position.index,
        "term": entry.position.term,
        "content": entry.content,
    })
}

fn message(message: &MessageView) -> Value {
    json!({
        "from": message.from,
        "to": message.to,
        "number": message.number,
        "text": message.text,
    })
}

fn violation(violation: &Violation) -> Value {
    json!({
        "property": violation.property.to_string(),
        "isGuarantee": violation.property.is_guarantee(),
        "evidence": violation.evidence,
    })
}
