//! The page is a function of one value: a [`Frame`] has all that is shown at a moment.
//!
//! All times are in milliseconds. Moments count from 1970, or from the start of a simulated run.

use serde::{Deserialize, Serialize};

/// A run that is over: the page steps through it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Recording {
    /// Its name.
    pub title: Text,
    /// Its story in a few sentences. Empty if there is nothing to say.
    #[serde(default)]
    pub about: Text,
    /// The moments, in order.
    pub frames: Vec<Frame>,
}

/// A text in the languages of the page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Text {
    /// English.
    pub en: String,
    /// Chinese.
    pub zh: String,
}

/// A group at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Frame {
    /// The moment.
    pub time: f64,
    /// The replicas, by name.
    pub replicas: Vec<Replica>,
    /// The messages on their way. Only a recording knows them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<Message>,
    /// The events since the frame before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<PageEvent>,
}

/// A replica at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Replica {
    /// Its id, as texts have it.
    pub id: String,
    /// Its name, which is shorter.
    pub name: String,
    /// Its state in the algorithm.
    pub state: State,
    /// Its part in the group.
    pub part: Part,
    /// The condition of its process.
    pub condition: Condition,
    /// Its term.
    pub term: u64,
    /// The id of the leader that it knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Its log.
    pub log: Log,
    /// The time until it starts an election. A leader has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timer: Option<Timer>,
    /// The followers that answer, if it leads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub followers: Vec<Follower>,
    /// Its measurements of the last second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub figures: Option<Figures>,
    /// The time since which nothing was archived, if it writes an archive and that is behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_behind_since: Option<f64>,
}

/// The server states (Raft, figure 4), and the question before a candidacy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Asks whether it would be elected.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
}

/// A replica's part in its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// It votes, and has all data.
    #[default]
    Voter,
    /// It gets all data, and doesn't vote.
    Learner,
    /// It votes, and has no data.
    Witness,
    /// It isn't a member, or not yet.
    None,
}

/// The condition of a replica's process, as far as anybody knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// It answers.
    #[default]
    Runs,
    /// It doesn't answer. The frame has the last that was known of it.
    Silent,
    /// It was started, and doesn't answer yet.
    Starts,
    /// Its process was paused.
    Paused,
    /// It runs, and no message reaches it or leaves it.
    CutOff,
    /// It doesn't run.
    Down,
}

/// A replica's log, by indexes: `applied` <= `committed`, and `flushed` <= `written`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Log {
    /// The last entry.
    pub written: u64,
    /// The last entry that is durable.
    pub flushed: u64,
    /// The last entry that is known to be committed.
    pub committed: u64,
    /// The last entry that the state machine has applied.
    pub applied: u64,
    /// The terms of the last entries, the newest at the end. Only a recording knows them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub terms: Vec<u64>,
}

/// An election timer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Timer {
    /// The time since the leader was heard.
    pub elapsed: f64,
    /// The time after which an election begins.
    pub timeout: f64,
}

/// A follower, as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Follower {
    /// Its id.
    pub id: String,
    /// The last entry that is durable there.
    pub flushed: u64,
    /// The time from a message to its answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip: Option<f64>,
    /// Whether it gets a snapshot first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gets_snapshot: bool,
}

/// A replica's measurements of the last second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// Entries that were committed.
    pub writes: f64,
    /// Flushes of the log.
    pub flushes: f64,
    /// The median of the time in each stage of a write's life: queued, flushed, committed, applied.
    pub stages: [f64; 4],
    /// The median of the whole time of a write.
    pub median: f64,
    /// Of 100 writes, 99 took no longer.
    pub p99: f64,
}

/// A message on its way.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// The id of the sender.
    pub from: String,
    /// The id of the recipient.
    pub to: String,
    /// Its kind, as in the paper: `RequestVote`, `AppendEntries` and so on, with `reply` behind it for replies.
    pub kind: String,
    /// When it was sent.
    pub sent: f64,
    /// When it arrives. A lost message never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrives: Option<f64>,
}

/// An event, as the page shows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PageEvent {
    /// When it happened.
    pub time: f64,
    /// The id of the replica. Without one, it's a remark on the whole group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<String>,
    /// Its subject.
    pub kind: Kind,
    /// Whether it is a reason for another leader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cause: bool,
    /// A sentence without its subject, the replica. Replicas have their ids in it.
    pub text: Text,
}

/// The subject of an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Leaders, and the reasons for them.
    #[default]
    Election,
    /// The group's members.
    Members,
    /// Data that is kept or sent: disks and snapshots.
    Data,
    /// Failures, and things that are ignored.
    Trouble,
    /// Deeds of users, and words about the run.
    Remark,
}
