//! The dashboard's data model. A [`Frame`] contains everything that is displayed for one point in
//! time.
//!
//! All times are in milliseconds. Timestamps are relative to the Unix epoch.

use serde::{Deserialize, Serialize};

/// A text in each of the dashboard's languages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Text {
    /// English.
    pub en: String,
    /// Chinese.
    pub zh: String,
}

/// The state of a cluster at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Frame {
    /// The timestamp.
    pub time: f64,
    /// The replicas, sorted by name.
    pub replicas: Vec<Replica>,
    /// The health of the cluster, which follows from the replicas.
    pub health: Health,
    /// The events since the previous frame.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<PageEvent>,
}

/// The verdict on a cluster, and the numbers that explain it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The verdict.
    pub verdict: Verdict,
    /// The name of the leader.
    pub leader: Option<String>,
    /// The number of voters, including witnesses.
    pub all: usize,
    /// The number of voters that are running, and are not cut off from the leader.
    pub up: usize,
    /// The number of voters whose process is known to have ended.
    pub down: usize,
    /// The number of voters that form a quorum.
    pub needed: usize,
    /// The number of members, including learners.
    pub members: usize,
    /// The number of members that send no reports, but are not known to have failed.
    pub unreported: usize,
}

/// Whether a cluster accepts writes, and whether its members are healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    /// No member is known.
    #[default]
    Empty,
    /// Too few voters are up.
    NoMajority,
    /// Too few voters are within reach, but the others could form a quorum among themselves.
    OutOfReach,
    /// Enough voters are running, but they have no leader.
    NoLeader,
    /// The replicas that report have no leader, and nothing is known about the others.
    NotFollowing,
    /// The leader's state machine is paused, so it rejects writes.
    LeaderPaused,
    /// The leader's disk is full, so it rejects writes.
    LeaderFull,
    /// The leader does not serve a read in time.
    LeaderSlow,
    /// Writes continue, but a voter is not up.
    Degraded,
    /// A quorum is up, but a member has a problem.
    Faulty,
    /// Writes continue and no problem is known, but some members send no reports.
    Partial,
    /// Every member reports that it is healthy.
    Healthy,
}

/// The state of a replica at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Replica {
    /// The ID, formatted as in event texts.
    pub id: String,
    /// The display name.
    pub name: String,
    /// The Raft state.
    pub state: State,
    /// The membership role.
    pub role: MemberRole,
    /// The condition of the process.
    pub condition: Condition,
    /// The last time at which a silent replica has responded, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_since: Option<f64>,
    /// Whether the demo drops the replica's messages. It only selects a button.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_isolated: bool,
    /// Whether the replica sends no reports of its own, so that its log is unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_inferred: bool,
    /// The faults that the replica reports about itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Fault>,
    /// The current term.
    pub term: u64,
    /// The ID of the current leader, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The log positions.
    pub log: Log,
    /// The election timer, or `None` on a leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timer: Option<Timer>,
    /// The followers that are responding to this replica. Empty unless this replica is the leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub followers: Vec<Follower>,
    /// The metrics for the last second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<ReplicaMetrics>,
}

/// The server states (Raft, Figure 4), plus the pre-vote phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Runs a pre-vote to check whether it could win an election.
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Accepts writes and replicates the log.
    Leader,
}

/// A replica's membership role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberRole {
    /// Votes and stores all data.
    #[default]
    Voter,
    /// Stores all data but does not vote.
    Learner,
    /// Votes but stores no data.
    Witness,
    /// Is not currently a member.
    None,
}

/// The last known condition of a replica's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// The replica is responding.
    #[default]
    Runs,
    /// The replica is not responding. The frame contains its last known state.
    Silent,
    /// The dashboard has no information about the replica.
    Unknown,
    /// The replica is starting.
    Starts,
    /// The replica is responding, but has not entered a cluster or is waiting for a repair.
    Joining,
    /// The process is paused.
    Paused,
    /// The replica reports to the dashboard, but does not respond to the leader.
    CutOff,
    /// The process is not running.
    Down,
}

/// A fault of a running replica. It has no message, which may quote the application's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// Its digest has differed from another replica's since startup.
    Mismatch,
    /// In the last mismatch, its digest differed from the majority's.
    Outvoted,
    /// It is paused, because it has diverged from replicas of the same executable.
    Diverged,
    /// An error has paused the application of entries.
    ApplyPaused,
    /// Its disk is full.
    DiskFull,
    /// It is repairing its data.
    Repairing,
    /// It cannot take a snapshot.
    SnapshotFailing,
    /// It does not run at its recorded address.
    Moved,
    /// It is neither a voter nor a read replica.
    AwaitsRole,
    /// It has no leader.
    NoLeader,
    /// It does not serve a read in time.
    CannotRead,
}

/// The positions in a replica's log, with `applied <= committed` and `synced <= written`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Log {
    /// The index of the last entry.
    pub written: u64,
    /// The index of the last durable entry.
    pub synced: u64,
    /// The index of the last entry known to be committed.
    pub committed: u64,
    /// The index of the last entry applied to the state machine.
    pub applied: u64,
}

/// An election timer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Timer {
    /// The time since the last message from the leader.
    pub elapsed: f64,
    /// The election timeout.
    pub timeout: f64,
}

/// A leader's view of a follower.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Follower {
    /// The follower's ID.
    pub id: String,
    /// The index of the follower's last durable entry, or zero until it has responded.
    pub synced: u64,
    /// The number of the leader's entries that are not durable on the follower, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// The round-trip time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip: Option<f64>,
    /// Whether the follower is receiving a snapshot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_snapshot: bool,
}

/// A replica's metrics for the last second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReplicaMetrics {
    /// The number of entries committed.
    pub writes: f64,
    /// The number of log syncs.
    pub syncs: f64,
    /// The median sync latency.
    pub median: f64,
    /// The p99 sync latency.
    pub p99: f64,
}

/// An event in the dashboard's timeline.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PageEvent {
    /// The time of the event.
    pub time: f64,
    /// The ID of the replica, or `None` if the event concerns the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<String>,
    /// The category.
    pub kind: Kind,
    /// Whether the event can cause a leader change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cause: bool,
    /// The description of the event, such as an action or a state change. The text omits its
    /// grammatical subject, which is always the event's replica. Other replicas are referred to by
    /// ID.
    pub text: Text,
}

/// The category of an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Elections and their causes.
    #[default]
    Election,
    /// Membership changes.
    Members,
    /// Storage and snapshots.
    Data,
    /// Failures and ignored input.
    Trouble,
    /// User actions and commentary.
    Remark,
}
