//! Basic types: replica ids, log positions, entries, the hard state and the membership.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::{InstanceId, Timing};

/// An upper bound for terms, indexes and versions. Messages with higher values are ignored.
pub(crate) const PLAUSIBLE_MAX: u64 = 1 << 62;

/// The id of a replica, unique within its cluster.
///
/// An id that does not fit into 32 bits is most likely a hash, and is displayed in hexadecimal.
///
/// ```
/// # use littleraft_core::ReplicaId;
/// assert_eq!(ReplicaId::from(12).to_string(), "12");
/// assert_eq!(ReplicaId::from(0xfef9_d099_72e2_65e7).to_string(), "fef9d09972e265e7");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ReplicaId(pub u64);

impl From<u64> for ReplicaId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match u32::try_from(self.0) {
            Ok(short) => short.fmt(f),
            Err(_) => fmt::LowerHex::fmt(&self.0, f),
        }
    }
}

/// The index and term of a log entry, displayed as `5@2` for index 5 and term 2.
///
/// Positions are ordered by term and then by index, so the log with the greater last position is
/// the more up-to-date one (Raft §5.4.1).
///
/// ```
/// # use littleraft_core::LogId;
/// let (longer, newer) = (LogId::new(9, 1), LogId::new(3, 2));
/// assert!(newer > longer);
/// assert_eq!(newer.to_string(), "3@2");
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct LogId {
    /// The term in which a leader appended the entry.
    pub term: u64,
    /// The entry's index. The first entry has index 1, and index 0 denotes the position before it.
    pub index: u64,
}

impl LogId {
    /// Creates a position from an index and a term.
    pub const fn new(index: u64, term: u64) -> Self {
        Self { term, index }
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl fmt::Debug for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The kind of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// An empty entry. A leader appends a no-op at the start of its term, so that earlier entries
    /// can be committed (Raft §8). A follower proposes a no-op to determine whether its last
    /// proposal was lost.
    Noop,
    /// A command for the state machine.
    Command,
    /// A [`Membership`], which takes effect at this entry (Raft §6).
    Membership,
    /// A client session operation. Sessions apply each command exactly once, even if it is retried
    /// (Raft §8).
    Session,
    /// A step in comparing the digests of the replicas' state machines.
    Digest,
    /// The expiry of a timer that the state machine has set.
    Wake,
}

/// An entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The entry's index and term.
    pub position: LogId,
    /// The number of the [`Proposal`](crate::Proposal) that produced this entry, or zero if the
    /// leader created it.
    pub proposal: u64,
    /// The kind of the payload.
    pub kind: EntryKind,
    /// The time at which the leader appended the entry, in nanoseconds since the Unix epoch.
    /// Timestamps never decrease within a log, except that the first entry after a snapshot may
    /// have an earlier timestamp than the entries in the snapshot.
    pub time: u64,
    /// The CRC-32C of the payload, computed by the proposing replica.
    pub checksum: u32,
    /// The payload. The algorithm treats commands as opaque bytes.
    pub payload: Bytes,
}

impl Entry {
    /// Returns the size of this entry for the purpose of size limits: the payload length plus a
    /// fixed overhead.
    pub fn bytes(&self) -> usize {
        self.payload.len() + Self::OVERHEAD_BYTES
    }

    /// The fixed overhead of an entry, which is an upper bound on what its encoding adds to the
    /// payload.
    pub const OVERHEAD_BYTES: usize = 48;
}

/// The recipient of a vote.
///
/// Two data directories with the same replica id can campaign in the same term, for example while
/// a learner is being re-admitted, so the id alone does not identify a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    /// The candidate's replica id.
    pub candidate: ReplicaId,
    /// The id of the candidate's data directory.
    pub directory_id: u64,
}

impl Vote {
    /// Creates a vote for the candidate that runs in this data directory.
    pub const fn new(candidate: ReplicaId, directory_id: u64) -> Self {
        Self {
            candidate,
            directory_id,
        }
    }
}

/// The persistent state other than the log (Raft Figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The latest term that the replica has seen (`currentTerm`).
    pub term: u64,
    /// The candidate that received this replica's vote in the current term (`votedFor`).
    pub vote: Option<Vote>,
    /// An index that is known to be committed. It is not needed for safety and only speeds up
    /// restarts.
    pub committed: u64,
    /// The lowest membership version that binds this replica's id to another data directory. If
    /// this field is set, the replica does not vote or start elections until a later membership
    /// binds its id to the current data directory.
    pub replaced_in: Option<u64>,
    /// A position at which a leader's entry conflicted with a locally committed entry. If set, the
    /// replica must not run, because it may hold the last copy of committed entries.
    pub diverged_at: Option<LogId>,
    /// The last entry that this replica acknowledged and then lost. The replica votes as if its log
    /// still ended at that entry.
    pub lost_up_to: Option<LogId>,
    /// Whether the data directory was found to be an outdated copy. If so, the replica must not
    /// run.
    pub is_rolled_back: bool,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Role {
    /// A member that votes and counts toward majorities.
    Voter,
    /// A member that receives the log but neither votes nor counts toward majorities (thesis
    /// §4.2.1).
    Learner,
}

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Member {
    /// The member's replica id.
    pub id: ReplicaId,
    /// The id of the data directory that the member is bound to, once it is known.
    pub directory_id: Option<u64>,
    /// The member's peer address, in the transport's format (`host:port` for TCP).
    pub address: String,
    /// The current role, or `None` if the change in progress adds the member.
    pub role: Option<Role>,
    /// The role after the change in progress, or `None` if that change removes the member. Equal to
    /// `role` if no change is in progress.
    pub next_role: Option<Role>,
    /// Whether the leader promotes this learner to a voter as soon as it has caught up.
    pub promote_when_caught_up: bool,
    /// The member that this learner replaces. That member is removed when the learner is promoted.
    pub replaces: Option<ReplicaId>,
    /// The leadership priority. The leader transfers leadership to a caught-up voter with a higher
    /// priority.
    pub priority: u32,
    /// Whether the member is a witness: a replica without a state machine that keeps entries only
    /// until full replicas have them. A witness counts toward majorities like any other voter. If
    /// it is elected, it transfers leadership as soon as it can. This field never changes.
    pub witness: bool,
    /// Data of the application, such as the member's client address. It is empty by default.
    pub metadata: String,
}

impl Member {
    /// Creates a voter at `address` that is not yet bound to a data directory.
    pub fn voter(id: impl Into<ReplicaId>, address: impl Into<String>) -> Self {
        Self {
            id: id.into(),
            directory_id: None,
            address: address.into(),
            role: Some(Role::Voter),
            next_role: Some(Role::Voter),
            promote_when_caught_up: false,
            replaces: None,
            priority: 0,
            witness: false,
            metadata: String::new(),
        }
    }

    /// Creates a voting witness at `address` that is not yet bound to a data directory.
    pub fn witness(id: impl Into<ReplicaId>, address: impl Into<String>) -> Self {
        Self {
            witness: true,
            ..Self::voter(id, address)
        }
    }
}

/// The members of a cluster and their shared settings. The paper calls this a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Membership {
    /// The version, which increases by one with every change.
    pub version: u64,
    /// All members, ordered by id.
    pub members: Vec<Member>,
    /// The cluster-wide timeouts. If `None`, each replica uses its own.
    pub timing: Option<Timing>,
    /// The cluster's instance id, once a leader has generated it.
    pub instance: Option<InstanceId>,
    /// The hash of the cluster token, which the first leader or a restore sets.
    pub token_hash: Option<u64>,
}

/// The identity of a replica. It is stored next to the log and checked before anything else is
/// read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster id, a hash of the cluster's token and initial members.
    pub cluster: u64,
    /// The replica id.
    pub replica: ReplicaId,
    /// The id of the data directory, a random nonzero number chosen when the directory is created.
    pub directory_id: u64,
    /// The incarnation number. The storage provides a counter that starts at 1 and increases with
    /// each restart, and [`next_incarnation`](Self::next_incarnation) derives the final value from
    /// that counter.
    pub incarnation: u64,
    /// The members that the cluster was bootstrapped with.
    pub initial_members: Vec<Member>,
}
