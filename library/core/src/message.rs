//! The messages between replicas. Each RPC of the paper is a request and a reply, sent in a common
//! envelope.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::join::{JoinReply, JoinRequest};
use crate::{
    Entry, LogId, MemberId, Proposal, Rejection, ReplicaId, SnapshotMeta, codec_enum, codec_struct,
};

/// A message from one replica to another.
///
/// A replica ignores messages for another cluster, replica or data directory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The cluster that both replicas belong to.
    pub cluster: u64,
    /// The sender.
    pub from: MemberId,
    /// The recipient.
    pub to: MemberId,
    /// The sender's [process id](crate::Config::process).
    pub process: u64,
    /// The sender's term.
    pub term: u64,
    /// The request or reply.
    #[doc(hidden)]
    pub body: Body,
}

/// The delivery class of a message, which determines its ordering relative to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MessageClass {
    /// Small, latency-sensitive messages: votes, heartbeats, replies and reads. They may overtake
    /// all other messages.
    Urgent,
    /// AppendEntries and forwarded proposals, which are delivered in order.
    Bulk,
    /// Snapshot chunks, which must never delay other messages.
    Snapshot,
}

/// A request or a reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// A candidate's request for a vote.
    RequestVote(RequestVote),
    /// The reply to [`RequestVote`].
    RequestVoteReply(RequestVoteReply),
    /// Entries from the leader. The leader sends a request without entries to check whether the
    /// previously sent entries have arrived.
    AppendEntries(AppendEntries),
    /// A heartbeat from the leader.
    Heartbeat(Heartbeat),
    /// The reply to [`AppendEntries`] and [`Heartbeat`].
    AppendEntriesReply(AppendEntriesReply),
    /// A snapshot chunk from the leader. It is boxed because most other variants are smaller.
    InstallSnapshot(Box<InstallSnapshot>),
    /// The reply to [`InstallSnapshot`].
    InstallSnapshotReply(InstallSnapshotReply),
    /// Snapshot metadata for a witness, which needs no snapshot data.
    BeginLogAfter(Box<SnapshotMeta>),
    /// A proposal that a follower forwards to the leader.
    Forward(Forward),
    /// The proposal with this number will never be appended. A successful [`Forward`] gets no
    /// reply.
    ForwardRejected(u64, Rejection),
    /// A follower's request for a read index (thesis §6.4). The number is unique per follower.
    ReadIndex(u64),
    /// The reply to [`Body::ReadIndex`].
    ReadIndexReply {
        /// The number of the request.
        number: u64,
        /// The index that the state machine must apply before serving the read.
        index: u64,
    },
    /// A follower's query to the leader's state machine. The number is unique per follower.
    Query(u64, Bytes),
    /// The reply to the [`Body::Query`] with this number, or `None` if the query failed.
    Answer(u64, Option<Bytes>),
    /// Transfers leadership to the recipient, which starts an election immediately (thesis §3.10).
    TimeoutNow,
    /// A follower's request to transfer leadership to the given voter, or to any.
    Transfer(Option<ReplicaId>),
    /// Notifies the recipient that the sender's committed membership excludes it.
    Removed {
        /// The sender's last committed entry.
        committed: LogId,
        /// Whether the recipient's replica id now belongs to another data directory.
        is_replaced: bool,
    },
    /// Notifies the recipient that its leader has stopped, for example to repair its data.
    Stopped,
    /// Checks which replica listens at an address. The engine handles it instead of the algorithm.
    Ping(Box<Ping>),
    /// The reply to [`Body::Ping`], and the addresses of the members that the sender was missing.
    Pong(Box<Ping>, Vec<(MemberId, String)>),
    /// The request of a replica that has no cluster yet. The algorithm ignores it.
    Join(Box<JoinRequest>),
    /// The reply to [`Body::Join`].
    JoinReply(Box<JoinReply>),
}

/// A request that any replica answers, even one of another cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Ping {
    /// The sender's address, to which the reply is sent.
    pub source: String,
    /// The address that is being checked.
    pub target: String,
    /// The members that the sender cannot reach.
    pub missing: Vec<MemberId>,
    /// Whether the sender has a leader and all entries that it knows to be committed.
    pub is_caught_up: bool,
    /// The [settings](crate::Membership::settings_hash) of the sender's cluster, if it is the leader.
    pub settings_hash: Option<u64>,
    /// The time at which the ping was sent, on the sender's monotonic clock.
    pub sent: u64,
    /// The sender's latest round trip to the recipient, in nanoseconds.
    pub round_trip: u64,
    /// The highest latency that the sender would recently have had as the leader, in nanoseconds,
    /// or `None` if it is not eligible to lead.
    pub latency: Option<u64>,
}

impl Ping {
    fn bytes(&self) -> usize {
        self.source.len() + self.target.len() + 16 * self.missing.len()
    }
}

/// The RequestVote RPC (Raft Figure 2).
///
/// The candidate's term is in the envelope. A pre-vote refers to the following term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestVote {
    /// Identifies the election. Unique per candidate.
    pub number: u64,
    /// The time at which the request was made, on the candidate's monotonic clock.
    pub sent: u64,
    /// The election timeout that the candidate's round trips require, in nanoseconds.
    pub estimate: u64,
    /// The kind of vote.
    pub kind: VoteKind,
    /// The candidate's last log entry.
    pub last: LogId,
}

/// The kind of vote that a candidate requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VoteKind {
    /// A pre-vote, which checks whether the voter would grant a vote in the next term, without
    /// changing any state (thesis §9.6).
    PreVote,
    /// A vote in the candidate's term.
    Vote,
    /// A vote in the candidate's term, after a leadership transfer. It may be granted while the old
    /// leader is alive.
    Transfer,
}

/// The reply to [`RequestVote`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RequestVoteReply {
    /// The number of the request.
    pub number: u64,
    /// The time at which the request was made.
    pub sent: u64,
    /// The kind of vote that was requested.
    pub kind: VoteKind,
    /// Whether the vote is granted.
    pub granted: bool,
}

/// Identifies a request from the leader, and is echoed in the reply. Stamps are ordered by when
/// their requests were sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// The request number, which increases with each request from the sender.
    pub number: u64,
    /// The time at which the request was sent, on the leader's monotonic clock.
    pub sent: u64,
    /// The latest round of read confirmation at the time of the request.
    pub round: u64,
    /// The election timeout that the round trips to the recipient require, in nanoseconds.
    pub estimate: u64,
    /// The part of `estimate` that large messages on a thin link would explain.
    pub allowance: u64,
}

/// The AppendEntries RPC (Raft Figure 2).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AppendEntries {
    /// Identifies the request.
    pub stamp: Stamp,
    /// The entry immediately preceding `entries` (`prevLogIndex` and `prevLogTerm`).
    pub prev: LogId,
    /// The leader's commit index.
    pub committed: u64,
    /// The index up to which a witness can discard its entries, because they are stored on full
    /// replicas. Zero if the recipient is not a witness.
    pub compact_to: u64,
    /// Consecutive entries. If empty, `prev` is the last entry sent so far.
    pub entries: Arc<[Entry]>,
    /// The timestamp that the leader would have assigned to a new entry at the time it sent this
    /// request. The next leader's entry timestamps continue from this value.
    pub time: u64,
    /// The highest index that the follower has acknowledged among the entries of this term. The
    /// leader retains this value when the follower restarts.
    pub acknowledged: Option<u64>,
}

/// A heartbeat from the leader. It involves no log consistency check, so it can overtake entries
/// that are in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Heartbeat {
    /// Identifies the request.
    pub stamp: Stamp,
    /// The leader's commit index.
    pub committed: u64,
}

/// The reply to [`AppendEntries`] and [`Heartbeat`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AppendEntriesReply {
    /// The stamp of the most recent request that this reply covers.
    pub stamp: Stamp,
    /// How long the follower promises not to vote for another candidate, in nanoseconds from now.
    /// Zero if leases are disabled.
    pub promise: u64,
    /// Whether the follower is eligible to lead: it is a voter, has a state machine that is not
    /// paused, and has free disk space.
    pub is_eligible_to_lead: bool,
    /// Whether the follower would be a [slow](crate::Input::Slow) leader.
    pub is_slow: bool,
    /// The result of the request.
    pub outcome: AppendOutcome,
}

/// The outcome of an [`AppendEntries`] or a [`Heartbeat`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AppendOutcome {
    /// The follower's log matches the leader's and is durable up to this index.
    Matched(u64),
    /// The consistency check failed: the follower's log does not contain `prev`.
    Rejected {
        /// The index of the missing `prev`.
        prev: u64,
        /// The follower's last entry whose index and term are both no higher than those of `prev`.
        /// The two logs cannot match beyond this entry.
        hint: LogId,
    },
    /// The request was a heartbeat, so the reply carries no information about the log.
    Heartbeat,
}

/// The InstallSnapshot RPC, which carries one chunk of a snapshot (Raft Figure 13).
///
/// Every chunk repeats the snapshot's metadata, so chunks are self-contained.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct InstallSnapshot {
    /// Identifies the request. The number is unique per sender, with one exception: a probe that
    /// checks whether a chunk was delivered reuses that chunk's number.
    pub number: u64,
    /// The snapshot's metadata.
    pub base: SnapshotMeta,
    /// Identifies the snapshot's bytes, since two replicas may serialize the same state
    /// differently.
    pub content: Content,
    /// The byte offset of `data` in the snapshot.
    pub offset: u64,
    /// The bytes of this chunk.
    pub data: Bytes,
    /// Whether this is the last chunk.
    pub done: bool,
}

/// Identifies the bytes of a snapshot.
///
/// A follower combines chunks into one snapshot only if their `Content` values are equal. The
/// chunks may come from different senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Content {
    /// A snapshot that is generated as it is sent. The number is unique per sender, and only that
    /// sender can resume the transfer.
    Streamed(u64),
    /// A snapshot that the sender has stored. Any replica that has a snapshot with the same
    /// metadata, length and checksum can resume the transfer.
    Stored {
        /// The length in bytes.
        length: u64,
        /// The checksum.
        checksum: u32,
    },
}

/// The reply to [`InstallSnapshot`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct InstallSnapshotReply {
    /// The number of the request.
    pub number: u64,
    /// The result for the chunk.
    pub outcome: SnapshotOutcome,
}

/// The outcome of an [`InstallSnapshot`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SnapshotOutcome {
    /// All bytes before this offset are stored, and the next chunk should start here.
    Stored(u64),
    /// The entire snapshot is durable. A later AppendEntries reply confirms that it has been
    /// installed.
    Received,
    /// The snapshot was rejected because it is corrupted or there is no space for it. The leader
    /// retries later.
    Rejected,
}

/// A proposal that a follower forwards to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Forward {
    /// The proposal number. The leader accepts only increasing numbers, so no proposal is appended
    /// twice.
    pub number: u64,
    /// The proposal.
    pub proposal: Proposal,
}

impl InstallSnapshot {
    /// The maximum size of a chunk, in bytes.
    pub const DATA_BYTES_MAX: usize = 512 << 10;

    /// Returns the offset of the next chunk.
    pub fn end(&self) -> u64 {
        self.offset.saturating_add(self.data.len() as u64)
    }
}

impl Body {
    /// Returns whether this is a request that identifies its sender as the leader.
    pub(crate) fn is_from_leader(&self) -> bool {
        matches!(self, Self::AppendEntries(_) | Self::Heartbeat(_))
    }
}

impl Message {
    /// Returns the delivery class of this message.
    pub fn class(&self) -> MessageClass {
        match &self.body {
            // Entries that arrived after `Stopped` would make the follower support its sender again.
            Body::AppendEntries(_) | Body::Forward(_) | Body::Stopped => MessageClass::Bulk,
            Body::InstallSnapshot(_) => MessageClass::Snapshot,
            _ => MessageClass::Urgent,
        }
    }

    /// Returns the approximate encoded size in bytes.
    pub fn bytes(&self) -> usize {
        let body = match &self.body {
            Body::AppendEntries(append) => append.entries.iter().map(Entry::bytes).sum(),
            Body::Forward(forward) => forward.proposal.payload.len(),
            Body::Query(_, text) | Body::Answer(_, Some(text)) => text.len(),
            Body::InstallSnapshot(chunk) => chunk.data.len() + chunk.base.bytes(),
            Body::BeginLogAfter(base) => base.bytes(),
            Body::Join(request) => request.bytes(),
            Body::JoinReply(reply) => reply.bytes(),
            Body::Ping(ping) => ping.bytes(),
            Body::Pong(ping, found) => {
                ping.bytes() + found.iter().map(|(_, at)| 20 + at.len()).sum::<usize>()
            }
            _ => 0,
        };
        Self::OVERHEAD_BYTES + body
    }

    /// The maximum size of a message in bytes, excluding entries, payloads and snapshot chunks.
    pub const OVERHEAD_BYTES: usize = 256;

    /// The format version, which is the first byte of every encoded message.
    pub const VERSION: u8 = 10;
}

codec_struct! {
    Message after Self::VERSION { cluster, from, to, process, term, body }
    Stamp { number, sent, round, estimate, allowance }
    RequestVote { number, sent, estimate, kind, last }
    RequestVoteReply { number, sent, kind, granted }
    AppendEntries { stamp, prev, committed, compact_to, entries, time, acknowledged }
    Heartbeat { stamp, committed }
    AppendEntriesReply { stamp, promise, is_eligible_to_lead, is_slow, outcome }
    InstallSnapshot { number, base, content, offset, data, done }
    InstallSnapshotReply { number, outcome }
    Forward { number, proposal }
    Ping { source, target, missing, is_caught_up, settings_hash, sent, round_trip, latency }
}

codec_enum! {
    VoteKind as "vote kind" { PreVote = 0, Vote = 1, Transfer = 2 }
    AppendOutcome as "append outcome" { Matched(index) = 0, Rejected { prev, hint } = 1, Heartbeat = 2 }
    Content as "snapshot content" { Streamed(number) = 0, Stored { length, checksum } = 1 }
    SnapshotOutcome as "snapshot outcome" { Stored(offset) = 0, Received = 1, Rejected = 2 }
    Body as "message kind" {
        RequestVote(request) = 1, RequestVoteReply(reply) = 2, AppendEntries(append) = 3, AppendEntriesReply(reply) = 4,
        InstallSnapshot(chunk) = 5, InstallSnapshotReply(reply) = 6, Forward(forward) = 7,
        ForwardRejected(number, rejection) = 8, ReadIndex(number) = 9, ReadIndexReply { number, index } = 10,
        TimeoutNow = 11, Removed { committed, is_replaced } = 12, Heartbeat(heartbeat) = 13,
        BeginLogAfter(base) = 14, Transfer(to) = 15, Stopped = 16, Query(number, query) = 17,
        Answer(number, answer) = 18, Ping(ping) = 19, Pong(ping, found) = 20, Join(request) = 21,
        JoinReply(reply) = 22,
    }
}
