//! Converts the state of the Raft core to the dashboard's representation.

use little_raft::cluster::ReplicaId;
use little_raft::status;
use little_raft_dashboard::frame::{Condition, Follower, Log, MemberRole, Replica, Timer};
use little_raft_tools::record::player::{self, Now, Raft};

use crate::views;

/// The number of most recent entries whose terms are shown.
const TERMS: u64 = 12;
/// The number of leading ID digits used as a default name. A full ID has sixteen.
const NAME: usize = 4;

/// The displayed parts of a replica's state, used to detect changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaSummary {
    /// The role, term and leader, which change during elections.
    pub leadership: (status::State, u64, Option<ReplicaId>),
    log: [u64; 4],
    followers: usize,
}

impl ReplicaSummary {
    /// Captures the current state of a replica.
    pub fn at(raft: &Raft) -> Self {
        Self {
            leadership: (raft.state(), raft.term(), raft.leader()),
            log: [
                raft.last().index,
                raft.durable(),
                raft.committed(),
                raft.applied(),
            ],
            followers: raft.followers().count(),
        }
    }
}

/// Returns a replica's dashboard state at `now`.
pub fn replica(raft: &Raft, now: Now, condition: Condition) -> Replica {
    let id = raft.config().id.to_string();
    let member = raft.membership().member(raft.config().id);
    Replica {
        name: id.chars().take(NAME).collect(),
        id,
        state: views::state(raft.state()),
        part: member.map_or(MemberRole::None, views::part),
        condition,
        term: raft.term(),
        leader: raft.leader().map(|leader| leader.to_string()),
        log: log(raft),
        timer: timer(raft, now),
        followers: raft.followers().map(follower).collect(),
        figures: None,
        archive_behind_since: None,
    }
}

fn log(raft: &Raft) -> Log {
    let written = raft.last().index;
    let shown = written.saturating_sub(TERMS - 1)..=written;
    Log {
        written,
        flushed: raft.durable(),
        committed: raft.committed(),
        applied: raft.applied(),
        terms: shown.filter_map(|index| raft.term_at(index)).collect(),
    }
}

fn timer(raft: &Raft, now: Now) -> Option<Timer> {
    let (last_contact, due) = (raft.last_contact(), raft.election_at()?);
    Some(Timer {
        elapsed: millis(now.monotonic.saturating_sub(last_contact)),
        timeout: millis(due.saturating_sub(last_contact)),
    })
}

fn follower(follower: player::Follower) -> Follower {
    Follower {
        id: follower.id.to_string(),
        flushed: follower.match_index,
        round_trip: None,
        gets_snapshot: follower.needs_snapshot.is_some(),
    }
}

/// Converts nanoseconds to milliseconds.
pub fn millis(nanos: u64) -> f64 {
    nanos as f64 / 1e6
}
