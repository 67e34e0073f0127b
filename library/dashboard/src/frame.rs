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
    /// The events since the previous frame.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<PageEvent>,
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
    pub part: MemberRole,
    /// The condition of the process.
    pub condition: Condition,
    /// Whether the replica has sent no report of its own, so that its log is unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_inferred: bool,
    /// The faults that the replica reports about its state machine.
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
    pub figures: Option<ReplicaMetrics>,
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
    /// The replica was started but is not responding yet.
    Starts,
    /// The replica is responding, but has not entered a cluster or is waiting for a repair.
    Joining,
    /// The process is paused.
    Paused,
    /// The process is running but partitioned from its peers.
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
    /// It cannot take a snapshot, or a follower cannot catch up from one.
    SnapshotFailing,
}

/// The positions in a replica's log, with `applied <= committed` and `flushed <= written`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Log {
    /// The index of the last entry.
    pub written: u64,
    /// The index of the last durable entry.
    pub flushed: u64,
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
    /// The index of the follower's last durable entry.
    pub flushed: u64,
    /// The round-trip time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip: Option<f64>,
    /// Whether the follower is receiving a snapshot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gets_snapshot: bool,
}

/// A replica's metrics for the last second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReplicaMetrics {
    /// The number of entries committed.
    pub writes: f64,
    /// The number of log syncs.
    pub flushes: f64,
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
