//! The inputs of [`Raft`](crate::Raft).

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::{
    ClusterTime, Codec, Entry, EntryKind, HardState, Instant, LeaderQuery, LogId, Member, MemberId,
    Message, ReplicaId, Role, SnapshotMeta, Timing, codec,
};

/// The current time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Now {
    /// A monotonic clock with an arbitrary origin. All decisions are based on this clock.
    pub monotonic: Instant,
    /// The timestamp for new entries. It may come from a wall clock or from a clock that never
    /// jumps. The value does not affect the algorithm's decisions.
    pub cluster: ClusterTime,
}

/// An input to [`Raft::step`](crate::Raft::step).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// Fires any expired timers. Waking a replica early has no effect.
    Wake,
    /// A message from a peer.
    Message(Box<Message>),
    /// Recent messages to this peer may have been lost.
    Unreachable(MemberId),
    /// The peer's process has probably ended. If it was the leader, or the candidate that has this
    /// replica's vote, a pre-vote starts shortly. A transfer to the peer is aborted.
    Crashed(MemberId),
    /// Appends a proposal to the log, or forwards it to the current leader. Unless it is lost in
    /// transit, the proposal later appears either in a [`Write`](crate::Write), as an entry with
    /// this number, or in [`Outputs::rejected`](crate::Outputs::rejected).
    Propose {
        /// A unique number from a [`NumberGenerator`](crate::NumberGenerator). Numbers with the
        /// same prefix must increase.
        number: u64,
        /// The proposal.
        proposal: Proposal,
    },
    /// Requests a read index. The state machine must apply all entries up to that index before it
    /// serves a linearizable read. The result appears in [`Outputs::reads`](crate::Outputs::reads)
    /// with this ticket.
    Read(u64),
    /// Sends a query to the leader's state machine, if a leader is known. The first field is the
    /// query number, which must be unique across restarts of this replica. The response appears in
    /// [`Outputs::query_responses`](crate::Outputs::query_responses) under the same number. The
    /// query or its response may be lost.
    Query(u64, Bytes),
    /// The response to a query from [`Outputs::queries`](crate::Outputs::queries), or `None` if the
    /// query failed.
    QueryResponse(LeaderQuery, Option<Bytes>),
    /// The [`Write`](crate::Write) with this id and all writes before it are durable.
    Synced(u64),
    /// The state machine has applied all entries up to this index.
    Applied(u64),
    /// The result of a [`Fetch`](crate::Fetch) for the given replica: consecutive entries starting
    /// at the first requested index, or none if the read failed.
    Fetched(MemberId, Vec<Entry>),
    /// Changes the timeouts of this replica only. The input is ignored if [`Timing::check`] rejects
    /// the new timeouts. Tests use this input to run replicas with different timeouts. To change
    /// the timeouts of a whole cluster, use [`Change::SetTiming`].
    SetTiming(Timing),
    /// A snapshot covers all entries up to this index, so the log can be compacted.
    Compact(u64),
    /// This snapshot has been received completely and is durable. The replica installs the snapshot
    /// if the snapshot index is still higher than the commit index.
    SnapshotStored(SnapshotMeta),
    /// Whether the disk has space for new entries. A leader with a full disk rejects proposals and
    /// transfers leadership.
    HasDiskSpace(bool),
    /// The recent maximum round trip to a quorum that excludes the leader, or `None` if it is
    /// unknown. It limits a follower's election timeout.
    PeerRoundTrip(Option<Duration>),
    /// Whether this replica would be a slow leader. Its priority is then ignored, and a leader
    /// prefers other successors.
    Slow(bool),
    /// Whether applying is paused by an error. The replica then behaves as with a full disk.
    ApplyPaused(bool),
    /// Transfers leadership to the given voter, or to the most up-to-date voter if none is given.
    /// A follower forwards the request to its leader.
    TransferLeadership(Option<ReplicaId>),
    /// Transfers leadership to a faster voter, if this replica is the leader.
    TransferToFaster(ReplicaId),
}

/// A command or membership change for the leader to append to the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
#[cbor(context_bound = "AsRef<Bytes>")]
pub struct Proposal {
    /// The kind of the entry. The payload of [`EntryKind::Membership`] is a list of [`Change`]s.
    #[n(0)]
    pub kind: EntryKind,
    /// The CRC-32C of the payload, computed by the proposing replica and stored with the entry.
    #[n(1)]
    pub checksum: u32,
    /// The command, or the encoded changes.
    #[cbor(n(2), with = "codec::payload")]
    pub payload: Bytes,
    /// The number of the preceding proposal, or zero if there is no ordering constraint. The leader
    /// appends this proposal only after it has appended the preceding proposal, or a proposal with
    /// the same prefix and a higher number than the preceding one. Set this field whenever the
    /// preceding proposal is still pending.
    #[n(3)]
    pub after: u64,
    /// If set, the leader appends the proposal only if the membership has this version.
    #[n(4)]
    pub members_version: Option<u64>,
}

impl Proposal {
    /// Creates a proposal without preconditions.
    pub fn new(kind: EntryKind, checksum: u32, payload: Bytes) -> Self {
        Self { kind, checksum, payload, after: 0, members_version: None }
    }

    /// Creates a proposal for a state machine command, and computes its checksum. For high
    /// throughput, pass a hardware-accelerated checksum to [`new`](Self::new) instead.
    pub fn command(payload: impl Into<Bytes>) -> Self {
        Self::with_checksum(EntryKind::Command, payload.into())
    }

    pub(crate) fn with_checksum(kind: EntryKind, payload: Bytes) -> Self {
        Self::new(kind, crc32c(&payload), payload)
    }

    /// Creates a proposal for an empty entry.
    pub(crate) fn noop() -> Self {
        Self::new(EntryKind::Noop, 0, Bytes::new())
    }

    /// Creates a proposal for membership changes, which are applied atomically.
    pub fn changes(changes: &Vec<Change>) -> Self {
        Self::new(EntryKind::Membership, 0, changes.to_bytes())
    }

    pub(crate) fn is_deletion(&self) -> bool {
        let changes = || Vec::<Change>::from_bytes(self.payload.clone()).unwrap_or_default();
        self.kind == EntryKind::Membership && changes().contains(&Change::Delete)
    }
}

/// Computes a CRC-32C bit by bit, because the crate `crc32c` needs `std`.
fn crc32c(payload: &[u8]) -> u32 {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let mut crc = u32::MAX;
    for &byte in payload {
        crc ^= u32::from(byte);
        for _ in 0..8 {
            let mask = if crc & 1 == 1 { POLYNOMIAL } else { 0 };
            crc = (crc >> 1) ^ mask;
        }
    }
    !crc
}

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Change {
    /// Adds a member with a new id and the given role. A voter first joins as a learner and is
    /// promoted once it has caught up.
    #[n(0)]
    Add(#[n(0)] Member),
    /// Removes a member.
    #[n(1)]
    Remove(#[n(0)] ReplicaId),
    /// Changes a member's role immediately.
    #[n(2)]
    SetRole(#[n(0)] ReplicaId, #[n(1)] Role),
    /// Changes a member's address.
    #[n(3)]
    SetAddress(#[n(0)] ReplicaId, #[n(1)] String),
    /// Changes a member's leadership priority.
    #[n(4)]
    SetPriority(#[n(0)] ReplicaId, #[n(1)] u32),
    /// Changes a member's metadata.
    #[n(5)]
    SetMetadata(#[n(0)] ReplicaId, #[n(1)] String),
    /// Gives a listed replica id to a new data directory. If the member already has one, the new
    /// directory replaces it once it has caught up.
    #[n(6)]
    Claim(#[n(0)] MemberId),
    /// Sets the timeouts of all replicas.
    #[n(7)]
    SetTiming(#[n(0)] Timing),
    /// Changes a member's admin port.
    #[n(8)]
    SetAdminPort(#[n(0)] ReplicaId, #[n(1)] u16),
    /// Sets the address of the sole initial member, the [token hash](crate::Membership::token_hash) and the
    /// [settings hash](crate::Membership::settings_hash).
    #[n(9)]
    SetSettings(#[n(0)] ReplicaId, #[n(1)] String, #[n(2)] u64, #[n(3)] u64),
    /// Raises the [lowest release](crate::Membership::min_release) that a member may run.
    #[n(10)]
    RaiseMinRelease(#[n(0)] (u32, u32)),
    /// Raises the [state machine version](crate::Membership::state_machine_version).
    #[n(11)]
    RaiseVersion(#[n(0)] u32),
    /// Marks the cluster as [deleted](crate::Membership::is_deleted).
    #[n(12)]
    Delete,
}

/// The state that a replica loads from storage at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Restored {
    /// The hard state.
    pub hard_state: HardState,
    /// The metadata of the snapshot that precedes the log.
    pub base: SnapshotMeta,
    /// The first position of each term after the snapshot, in order.
    pub terms: Vec<LogId>,
    /// The last index of the log, or the snapshot index if the log is empty.
    pub last: u64,
    /// The membership entries after the snapshot, in order.
    pub memberships: Vec<Entry>,
    /// The most recent entries, ending at `last`, to keep in the cache.
    pub tail: Vec<Entry>,
}
