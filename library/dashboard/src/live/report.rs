//! The report in which a replica describes itself to the dashboards.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use littleraft::membership::{Member, Role};
use littleraft::status::{Follower, State, Status};
use serde::{Deserialize, Serialize};

use super::clock::{millis, now};
use crate::frame::{self, Condition, Fault, Log, MemberRole, PageEvent, Replica, Timer};

/// The state of one replica at one point in time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The time at which the replica's recorder started. The reports of one run have increasing
    /// times, so that a receiver can skip those that are sent again after a reconnect.
    pub run: u64,
    /// The timestamp, in microseconds. An integer survives the JSON encoding unchanged.
    pub micros: u64,
    /// The cluster ID, or `None` if the replica has no cluster yet.
    pub cluster: Option<u64>,
    pub replica: Replica,
    /// The membership, by ID.
    pub members: BTreeMap<String, MemberRole>,
    pub members_version: u64,
    /// The events since the previous report.
    pub events: Vec<PageEvent>,
}

impl Report {
    pub fn new(run: u64, status: &Status, events: Vec<PageEvent>) -> Self {
        Self {
            run,
            micros: now_micros(),
            cluster: status.cluster_id,
            replica: replica(status),
            members: status
                .membership
                .members
                .iter()
                .map(|member| (member.id.to_string(), role(member)))
                .collect(),
            members_version: status.membership.version,
            events,
        }
    }
}

pub fn now_micros() -> u64 {
    (now() * 1e3).round() as u64
}

fn replica(status: &Status) -> Replica {
    Replica {
        id: status.id.to_string(),
        state: match status.state {
            State::Follower => frame::State::Follower,
            State::PreCandidate => frame::State::PreCandidate,
            State::Candidate => frame::State::Candidate,
            State::Leader => frame::State::Leader,
        },
        // The reason is omitted, because it may quote the application's errors and paths.
        condition: match status.joining {
            Some(_) => Condition::Joining,
            None => Condition::Runs,
        },
        faults: faults(status),
        term: status.term,
        leader: status.leader.map(|leader| leader.to_string()),
        log: Log {
            written: status.last_index,
            flushed: status.durable,
            committed: status.committed,
            applied: status.applied,
        },
        timer: (status.state != State::Leader).then(|| Timer {
            elapsed: millis(status.since_last_contact.unwrap_or(Duration::MAX)),
            timeout: millis(status.election_timeout),
        }),
        followers: status.followers.iter().map(follower).collect(),
        ..Replica::default()
    }
}

fn faults(status: &Status) -> Vec<Fault> {
    if status.apply_error.as_ref().is_some_and(|error| error.kind == ErrorKind::InvalidData) {
        return vec![Fault::Diverged];
    }
    let mismatch = status
        .digest_mismatch
        .map(|mismatch| if mismatch.is_outvoted { Fault::Outvoted } else { Fault::Mismatch });
    let apply = status.apply_error.as_ref().map(|_| Fault::ApplyPaused);
    let snapshot = status.snapshot_error.as_ref().map(|_| Fault::SnapshotFailing);
    [mismatch, apply, snapshot].into_iter().flatten().collect()
}

fn role(member: &Member) -> MemberRole {
    match member.role {
        _ if member.is_witness => MemberRole::Witness,
        Role::Voter => MemberRole::Voter,
        _ => MemberRole::Learner,
    }
}

fn follower(follower: &Follower) -> frame::Follower {
    frame::Follower {
        id: follower.id.to_string(),
        flushed: follower.durable,
        round_trip: follower.round_trip.map(millis),
        gets_snapshot: follower.needs_snapshot,
    }
}
