//! The inputs of [`Raft`](crate::Raft): all that can happen to it.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::{
    Base, Codec, Entry, EntryKind, HardState, Member, Message, Position, Question, ReplicaId, Role,
    Timing,
};

/// The current time, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Now {
    /// A clock that never goes back and may start at any value. All decisions use this clock.
    pub monotonic: u64,
    /// The time for new entries, since 1970: a wall clock, or one that does not jump. Nothing is decided by it.
    pub wall: u64,
}

/// Something that happened. Give it to [`Raft::step`](crate::Raft::step).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// Time has passed. The replica does what is due. Waking it too early changes nothing.
    Wake,
    /// A message arrived.
    Message(Box<Message>),
    /// The newest messages to this peer may be lost.
    Unreachable(ReplicaId),
    /// Append this command to the log, or forward it to the leader of the present term. It then comes in a [`Write`](crate::Write)
    /// as an entry with this number, or in [`Outputs::refused`](crate::Outputs::refused), or it was dropped on its way.
    Propose {
        /// A number that no other proposal has: see [`prefix_of`](crate::prefix_of). The numbers with one prefix
        /// must rise.
        number: u64,
        /// The proposal.
        proposal: Proposal,
    },
    /// Find the index that the state machine must have applied for a linearizable read. The answer comes in
    /// [`Outputs::reads`](crate::Outputs::reads), with this ticket.
    Read(u64),
    /// Ask the leader's state machine, if a leader is known. The answer comes in [`Outputs::answers`](crate::Outputs::answers), with
    /// this number, which no start of this replica uses for another question. The question or its answer may be lost.
    Ask(u64, Bytes),
    /// Answers one of [`Outputs::questions`](crate::Outputs::questions).
    Answer(Question, Bytes),
    /// The [`Write`](crate::Write) with this number and all writes before it are durable.
    Flushed(u64),
    /// The state machine has applied all entries up to this index.
    Applied(u64),
    /// Answers a [`Fetch`](crate::Fetch) for this replica: consecutive entries from the first requested on, or none if
    /// they can't be read.
    Fetched(ReplicaId, Vec<Entry>),
    /// Changes only this replica's timeouts, unless [`Timing::check`] rejects them. Tests use it to
    /// run replicas with different timeouts; a cluster is reconfigured with [`Change::SetTiming`].
    SetTiming(Timing),
    /// A snapshot covers all entries up to this index. The log may drop them.
    Compact(u64),
    /// The snapshot with this base has arrived as a whole, and is durable. Install it, if it is still newer than what is
    /// committed here.
    SnapshotStored(Base),
    /// Whether this replica can store new entries. If not (the disk is full), a leader refuses proposals and transfers
    /// leadership.
    HasDiskSpace(bool),
    /// Whether the state machine is stalled. A stalled follower reports that it is not eligible to
    /// lead, so that the leader does not select it as a successor.
    ApplyStalled(bool),
    /// Transfer leadership to this voter, or to the most up-to-date one. This does nothing unless the replica leads.
    TransferLeadership(Option<ReplicaId>),
}

/// A command, or a change of the membership, that the leader shall append to the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Proposal {
    /// The kind of the entry. The payload of [`EntryKind::Membership`] is a list of [`Change`]s.
    pub kind: EntryKind,
    /// CRC-32C of the payload. The proposing replica computes it, and it stays with the entry.
    pub checksum: u32,
    /// The command, or the encoded changes.
    pub payload: Bytes,
    /// The leader appends the proposal only if it has appended this number or a higher one with the same prefix. So each proposal
    /// should name the one before it, as long as that one is open. Zero means any time.
    pub after: u64,
    /// The leader appends the proposal only while the membership has this version.
    pub members_version: Option<u64>,
}

impl Proposal {
    /// A proposal without conditions.
    pub fn new(kind: EntryKind, checksum: u32, payload: Bytes) -> Self {
        Self {
            kind,
            checksum,
            payload,
            after: 0,
            members_version: None,
        }
    }

    /// A command for the state machine.
    pub fn command(checksum: u32, payload: Bytes) -> Self {
        Self::new(EntryKind::Command, checksum, payload)
    }

    /// Changes of the membership. Either all of them are made or none.
    pub fn changes(changes: &Vec<Change>) -> Self {
        Self::new(EntryKind::Membership, 0, changes.to_bytes())
    }
}

/// A change of the membership.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Adds a member with a new id, for the role that is set in it. A future voter joins as a learner, and is promoted
    /// when it has caught up.
    Add(Member),
    /// Removes a member.
    Remove(ReplicaId),
    /// Gives a member this role now.
    SetRole(ReplicaId, Role),
    /// Sets the address at which a member is reached.
    SetAddress(ReplicaId, String),
    /// Sets a member's priority as a leader.
    SetPriority(ReplicaId, u32),
    /// Binds a member to its data directory (rule 13).
    Bind(ReplicaId, u64),
    /// Sets the timeouts of all replicas.
    SetTiming(Timing),
    /// Lets a member that has lost its data only learn, until it has caught up again. The position is the newest that it still has.
    Renew(ReplicaId, Position),
}

/// The state that a replica restores from its storage when it starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Restored {
    /// The hard state.
    pub hard_state: HardState,
    /// Where the log begins.
    pub base: Base,
    /// The first position of each term above the base, in order.
    pub terms: Vec<Position>,
    /// The last index of the log. It is the base's index if the log has no entries.
    pub last: u64,
    /// The membership entries above the base, in order.
    pub memberships: Vec<Entry>,
    /// The newest entries up to `last`, as many as shall be kept in memory.
    pub tail: Vec<Entry>,
}
