//! The report in which a replica describes itself to the dashboards.

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft::membership::{Member, Role};
use littleraft::status::{Follower, State, Status};
use serde::{Deserialize, Serialize};

use super::clock::{millis, now};
use crate::diagnosis::Problem;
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
    /// The last time at which each member has responded to this replica.
    pub contacts: BTreeMap<String, f64>,
    /// The events since the previous report.
    pub events: Vec<PageEvent>,
}

impl Report {
    pub fn new(run: u64, status: &Status, has_read_failed: bool) -> Self {
        Self {
            run,
            micros: now_micros(),
            cluster: status.cluster_id,
            replica: replica(status, has_read_failed),
            members: status
                .membership
                .members
                .iter()
                .map(|member| (member.id.to_string(), role(member)))
                .collect(),
            members_version: status.membership.version,
            ..Self::default()
        }
    }

    /// Returns whether two reports of a replica contribute the same to the health of the cluster.
    pub fn has_health_of(&self, other: &Self) -> bool {
        let [own, other] = [&self.replica, &other.replica];
        let ids = own.followers.iter().map(|follower| &follower.id);
        (own.condition, &own.faults) == (other.condition, &other.faults)
            && ids.eq(other.followers.iter().map(|follower| &follower.id))
    }
}

pub fn now_micros() -> u64 {
    (now() * 1e3).round() as u64
}

fn replica(status: &Status, has_read_failed: bool) -> Replica {
    let problem = Problem::of(status);
    let (condition, fault) = problem.map_or((Condition::Runs, None), without_text);
    let mut faults = with_mismatch(fault, status);
    // A leader's other problems must not hide that requests fail.
    if has_read_failed && (problem.is_none() || status.state == State::Leader) {
        faults.push(Fault::CannotRead);
    }
    Replica {
        id: status.id.to_string(),
        state: match status.state {
            State::Follower => frame::State::Follower,
            State::PreCandidate => frame::State::PreCandidate,
            State::Candidate => frame::State::Candidate,
            State::Leader => frame::State::Leader,
        },
        condition,
        faults,
        term: status.term,
        leader: status.leader.map(|leader| leader.to_string()),
        log: Log {
            written: status.last_index,
            synced: status.durable,
            committed: status.committed,
            applied: status.applied,
        },
        timer: (status.state != State::Leader).then(|| Timer {
            elapsed: millis(status.since_last_contact.unwrap_or(Duration::MAX)),
            timeout: millis(status.election_timeout),
        }),
        followers: status.followers.iter().map(|each| follower(each, status)).collect(),
        ..Replica::default()
    }
}

/// Omits the text of a problem, which may quote the application's errors and paths.
fn without_text(problem: Problem<'_>) -> (Condition, Option<Fault>) {
    let fault = match problem {
        Problem::Stopped(_) => return (Condition::Down, None),
        Problem::RepairWaiting(_) | Problem::Joining(_) => return (Condition::Joining, None),
        Problem::Starting => return (Condition::Starts, None),
        Problem::Paused(error) if error.is_divergence() => Fault::Diverged,
        Problem::Paused(_) => Fault::ApplyPaused,
        Problem::DiskFull => Fault::DiskFull,
        Problem::Repairing(_) => Fault::Repairing,
        Problem::SnapshotFailing(_) => Fault::SnapshotFailing,
        Problem::Moved(_) => Fault::Moved,
        Problem::AwaitsRole => Fault::AwaitsRole,
        Problem::NoLeader => Fault::NoLeader,
    };
    (Condition::Runs, Some(fault))
}

/// Adds a digest mismatch to the `fault`, unless that implies it.
fn with_mismatch(fault: Option<Fault>, status: &Status) -> Vec<Fault> {
    let mismatch = match status.digest_mismatch {
        _ if fault == Some(Fault::Diverged) => None,
        Some(mismatch) if mismatch.is_outvoted => Some(Fault::Outvoted),
        Some(_) => Some(Fault::Mismatch),
        None => None,
    };
    mismatch.into_iter().chain(fault).collect()
}

fn role(member: &Member) -> MemberRole {
    match member.role {
        _ if member.is_witness => MemberRole::Witness,
        Role::Voter => MemberRole::Voter,
        _ => MemberRole::Learner,
    }
}

fn follower(follower: &Follower, leader: &Status) -> frame::Follower {
    frame::Follower {
        id: follower.id.to_string(),
        synced: follower.durable,
        // A new leader starts from zero, whatever the follower has.
        lag: (follower.durable > 0).then(|| leader.last_index.saturating_sub(follower.durable)),
        round_trip: follower.round_trip.map(millis),
        needs_snapshot: follower.needs_snapshot,
    }
}
