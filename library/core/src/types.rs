//! The basic types: replicas, positions in the log, entries, the hard state, and the membership.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::Timing;

/// No term, index or version ever gets beyond this. A message that claims more is ignored.
pub(crate) const PLAUSIBLE_MAX: u64 = 1 << 62;

/// The id of a replica, unique in its group.
///
/// An id that doesn't fit into 32 bits is most likely a hash, and is shown in hexadecimal.
///
/// ```
/// # use little_raft_core::ReplicaId;
/// assert_eq!(ReplicaId::from(12).to_string(), "12");
/// assert_eq!(ReplicaId::from(0xfef9_d099_72e2_65e7).to_string(), "fef9d09972e265e7");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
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

/// The index and the term of a log entry, shown as `5@2`.
///
/// Positions are ordered by term, then by index. So the greater last position belongs to the more up-to-date log (Raft,
/// section 5.4.1).
///
/// ```
/// # use little_raft_core::Position;
/// let (longer, newer) = (Position::new(9, 1), Position::new(3, 2));
/// assert!(newer > longer);
/// assert_eq!(newer.to_string(), "3@2");
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The term in which a leader appended the entry.
    pub term: u64,
    /// The entry's index. The first entry has index 1; index 0 is the place before it.
    pub index: u64,
}

impl Position {
    /// The position at `index` with `term`.
    pub const fn new(index: u64, term: u64) -> Self {
        Self { term, index }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The kind of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// An empty entry. A leader begins its term with one, so that earlier entries can commit (Raft, section 8). A follower
    /// proposes one to find out whether its last proposal was lost.
    Noop,
    /// The payload is a command for the state machine.
    Command,
    /// The payload is a [`Membership`]. It is in force from this entry on (Raft, section 6).
    Membership,
    /// The payload belongs to a client's session, which applies each command once however often it is retried (Raft,
    /// section 8).
    Session,
    /// The payload belongs to a comparison of the replicas' state machines.
    Digest,
    /// The time has come at which the state machine wanted to be called.
    Wake,
    /// The payload belongs to the agreement to skip an earlier entry, which no state machine could apply.
    Skip,
    /// The payload determines which version of the state machine is in effect.
    Version,
}

/// An entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The entry's index and term.
    pub position: Position,
    /// The number of the [`Proposal`](crate::Proposal) that became this entry. Zero if the leader made it by itself.
    pub proposal: u64,
    /// The kind of the payload.
    pub kind: EntryKind,
    /// The leader's time when it appended the entry, in nanoseconds since 1970. It never goes back along the
    /// entries of a log. Only the first entry after a snapshot may be earlier than the entries that the snapshot
    /// covers.
    pub time: u64,
    /// CRC-32C of the payload. The proposing replica computes it, and it stays with the entry.
    pub checksum: u32,
    /// The command. The algorithm never looks into it.
    pub payload: Bytes,
}

impl Entry {
    /// The bytes that this entry counts for in every limit: its payload and a fixed overhead.
    pub fn bytes(&self) -> usize {
        self.payload.len() + Self::OVERHEAD_BYTES
    }

    /// The fixed overhead of an entry. Its encoding adds no more than this to the payload.
    pub const OVERHEAD_BYTES: usize = 48;
}

/// The state that must be durable besides the log (Raft, figure 2: persistent state).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The newest term that the replica has seen.
    pub term: u64,
    /// The candidate that the replica voted for in this term.
    pub vote: Option<ReplicaId>,
    /// An index that is known to be committed. Nothing depends on it; it only makes restarts quicker.
    pub committed: u64,
    /// The least version of a membership that has this replica's id for another data directory. Then this replica
    /// neither votes nor campaigns until a later one binds it to this directory (rule 13). The version stays here after that.
    pub replaced_in: Option<u64>,
    /// A position at which a leader had another entry than the one that is committed here. Then this replica must not run:
    /// it may have the last copy of committed entries.
    pub diverged_at: Option<Position>,
    /// The last of the entries that this replica has acknowledged and then lost. It votes as if its log still ended there.
    pub lost_up_to: Option<Position>,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Votes, and counts in majorities.
    Voter,
    /// Receives the log, but does not vote or count (thesis, section 4.2.1).
    Learner,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    /// The member's replica.
    pub id: ReplicaId,
    /// The id of the data directory that the member is bound to, once it is known (rule 13).
    pub directory_id: Option<u64>,
    /// The address at which peers reach the member, as the cluster writes it (`host:port` for TCP).
    pub address: String,
    /// The current role. `None` if the member only joins with the change under way.
    pub role: Option<Role>,
    /// The role after the change under way. `None` if the member leaves with it. Without a change, it equals `role`.
    pub next_role: Option<Role>,
    /// Whether the leader promotes this learner to a voter as soon as it has caught up.
    pub promote_when_caught_up: bool,
    /// The member that leaves when the leader promotes this learner, which takes its place.
    pub replaces: Option<ReplicaId>,
    /// A leader transfers leadership to a caught-up voter with a higher priority.
    pub priority: u32,
    /// Whether the member is a witness: a replica without a state machine, which keeps entries only until full replicas
    /// have them. It counts like other voters, but leads only to hand over. This never changes.
    pub witness: bool,
}

impl Member {
    /// A voter at `address`, not yet bound to a data directory.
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
        }
    }

    /// A witness that votes, at `address`, not yet bound to a data directory.
    pub fn witness(id: impl Into<ReplicaId>, address: impl Into<String>) -> Self {
        Self {
            witness: true,
            ..Self::voter(id, address)
        }
    }
}

/// The members of a group and their common settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    /// Rises by one with every change.
    pub version: u64,
    /// All members, ordered by id.
    pub members: Vec<Member>,
    /// The timeouts of all replicas. If there are none, each replica uses its own.
    pub timing: Option<Timing>,
}

/// The identity of a replica. It is stored beside the log and checked before anything else is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster: a hash of its token and initial members.
    pub cluster: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// The id of the data directory: a random number, never zero, drawn when the directory is made.
    pub directory_id: u64,
    /// The number of the current start. A storage counts: 1 at the first, and one more at each. Then
    /// [`number_start`](Self::number_start) gives the final one.
    pub boot: u64,
    /// The members that the group began with.
    pub initial_members: Vec<Member>,
}
