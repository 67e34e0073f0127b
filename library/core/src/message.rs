//! The messages between replicas: the paper's RPCs as pairs of a request and a reply, in one envelope.

use alloc::boxed::Box;
use alloc::sync::Arc;

use bytes::Bytes;

use crate::{Base, Entry, Position, Proposal, Refusal, ReplicaId, codec_enum, codec_struct};

/// A message from one replica to another.
///
/// The envelope says which replica, data directory and start it comes from and is meant for, so that a late or
/// misdirected message is recognized (rule 7).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The cluster that both replicas belong to.
    pub cluster: u64,
    /// The sender.
    pub from: ReplicaId,
    /// The recipient.
    pub to: ReplicaId,
    /// The id of the sender's data directory.
    pub from_directory_id: u64,
    /// The version of the sender's newest membership, if that binds it to this data directory, and it has joined or was renewed.
    /// Else zero.
    pub bound_in: u64,
    /// The id of the recipient's data directory, if the sender knows it.
    pub to_directory_id: Option<u64>,
    /// The number of the sender's current start, as in [`Config::boot`](crate::Config::boot).
    pub boot: u64,
    /// The sender's term.
    pub term: u64,
    /// The request or reply.
    pub body: Body,
}

/// How a message should be delivered, relative to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Small messages that are useless when they are late: votes, heartbeats, replies, reads. They may overtake all
    /// others.
    Urgent,
    /// AppendEntries and forwarded proposals. They are delivered in the order in which they were sent.
    Bulk,
    /// Pieces of a snapshot. They must never delay other messages.
    Snapshot,
}

/// A request or a reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// A candidate asks for a vote.
    RequestVote(RequestVote),
    /// Answers [`RequestVote`].
    RequestVoteReply(RequestVoteReply),
    /// The leader sends entries. Without entries, it asks whether the entries sent before have arrived.
    AppendEntries(AppendEntries),
    /// The leader is alive.
    Heartbeat(Heartbeat),
    /// Answers [`AppendEntries`] and [`Heartbeat`].
    AppendEntriesReply(AppendEntriesReply),
    /// The leader sends a piece of a snapshot. It is boxed because most other bodies are smaller.
    InstallSnapshot(Box<InstallSnapshot>),
    /// Answers [`InstallSnapshot`].
    InstallSnapshotReply(InstallSnapshotReply),
    /// The leader tells a witness where its log begins. A witness needs no more of a snapshot.
    BeginLogAfter(Box<Base>),
    /// A follower forwards a proposal to the leader.
    Forward(Forward),
    /// The proposal with this number will never be appended. A [`Forward`] that is appended gets no reply.
    ForwardRefused(u64, Refusal),
    /// A follower asks the leader for a read index (thesis, section 6.4). The number is unique to the follower.
    ReadIndex(u64),
    /// Answers [`Body::ReadIndex`].
    ReadIndexReply {
        /// The number of the request.
        number: u64,
        /// The state machine must have applied this index before the read.
        index: u64,
    },
    /// A follower asks the leader's state machine something. The number is unique to the follower.
    Ask(u64, Bytes),
    /// Answers the [`Body::Ask`] with this number.
    Answer(u64, Bytes),
    /// The leader transfers leadership to the recipient, which starts an election at once (thesis, section 3.10).
    TimeoutNow,
    /// The recipient has been removed by the membership of this version, which is committed.
    Removed(u64),
    /// By the membership of this version, which is committed, another data directory has the recipient's id.
    Replaced(u64),
    /// The sender has heard of this start of the recipient, and ignores earlier ones.
    LaterStart(u64),
    /// The sender has lost its data, and asks the leader to take its new data directory in place of the old one.
    Renew {
        /// The id of the old directory.
        of: u64,
        /// The sender's last entry.
        last: Position,
    },
}

/// RequestVote (Raft, figure 2).
///
/// The envelope has the candidate's term. A pre-vote is about the term after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestVote {
    /// Identifies the campaign. Unique to the candidate.
    pub number: u64,
    /// The kind of vote.
    pub kind: VoteKind,
    /// The candidate's last log entry.
    pub last: Position,
}

/// The kind of vote that a candidate asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VoteKind {
    /// Would the voter vote for the candidate in the next term? The question changes nothing (thesis, section 9.6).
    PreVote,
    /// A vote in the candidate's term.
    Vote,
    /// A vote in the candidate's term, after a leadership transfer. It may be granted while the old leader is alive.
    Transfer,
}

/// The reply to [`RequestVote`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RequestVoteReply {
    /// The number of the request.
    pub number: u64,
    /// The kind of vote that was asked for.
    pub kind: VoteKind,
    /// Whether the vote is granted.
    pub granted: bool,
}

/// Identifies a leader's request; the reply returns it. Stamps are ordered as the requests were made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// The number of the request. Unique to the sender, and rising.
    pub number: u64,
    /// When the request was sent, on the leader's monotonic clock (rule 6).
    pub sent: u64,
    /// The newest round of read confirmation that the request belongs to (rule 8).
    pub round: u64,
}

/// AppendEntries (Raft, figure 2).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AppendEntries {
    /// Identifies the request.
    pub stamp: Stamp,
    /// The entry before `entries`.
    pub prev: Position,
    /// The leader's committed index.
    pub committed: u64,
    /// A witness drops its entries up to this index: full replicas have them. Zero for all others.
    pub compact_to: u64,
    /// Consecutive entries. If there are none, `prev` is the last entry that was sent before.
    pub entries: Arc<[Entry]>,
    /// The leader's time for new entries when it sent this. The next leader goes on from there.
    pub time: u64,
    /// The index up to which the follower has acknowledged entries of this term, in any of its starts.
    pub acknowledged: Option<u64>,
}

/// A heartbeat that says nothing about the follower's log, so that it may overtake entries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Heartbeat {
    /// Identifies the request.
    pub stamp: Stamp,
    /// The leader's committed index.
    pub committed: u64,
}

/// The reply to [`AppendEntries`] and [`Heartbeat`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AppendEntriesReply {
    /// The stamp of the newest request that this reply answers.
    pub stamp: Stamp,
    /// For how many nanoseconds from now the follower votes for no candidate. Zero without leases (rule 8).
    pub promise: u64,
    /// Whether the follower is eligible to lead: it votes, has a state machine that is not stalled,
    /// and has room on its disk.
    pub is_able_to_lead: bool,
    /// The follower's applied index. The algorithm ignores it; the engine uses it to detect that
    /// the leader's state machine is stalled.
    pub applied: u64,
    /// The outcome for the entries.
    pub outcome: AppendOutcome,
}

/// The outcome of an [`AppendEntries`] or a [`Heartbeat`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AppendOutcome {
    /// The follower's log equals the leader's up to this index, and is durable up to it (rule 1).
    Matched(u64),
    /// The follower's log has no entry `prev`.
    Rejected {
        /// The index of the missing `prev`.
        prev: u64,
        /// The follower's last entry at or below `prev` whose term is not above the term of `prev`. The logs differ
        /// after it, or earlier.
        hint: Position,
    },
    /// The request was a heartbeat. The reply says nothing about the log.
    Heartbeat,
}

/// InstallSnapshot: a piece (the paper's chunk) of a snapshot (Raft, figure 13).
///
/// Each piece repeats the description of the snapshot, so no piece depends on another.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct InstallSnapshot {
    /// Identifies the request. Unique to the sender. A question about a piece has the number of that piece.
    pub number: u64,
    /// The last entry that the snapshot covers, and the membership there.
    pub base: Base,
    /// Identifies the bytes: two replicas may write different bytes for the same state.
    pub content: Content,
    /// Where `data` begins in the snapshot, in bytes.
    pub offset: u64,
    /// The bytes of this piece.
    pub data: Bytes,
    /// Whether this is the last piece.
    pub done: bool,
}

/// Identifies the bytes of a snapshot.
///
/// Only pieces of the same content are put together. They may come from different senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Content {
    /// The bytes are generated while they are sent. The number is unique to the sender, and only it can continue them.
    Streamed(u64),
    /// The sender has stored the snapshot. Every replica that has stored a snapshot with the same base, length and
    /// checksum can continue it.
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
    /// The outcome for the piece.
    pub outcome: SnapshotOutcome,
}

/// The outcome of an [`InstallSnapshot`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SnapshotOutcome {
    /// All bytes before this offset are stored. The next piece begins here.
    Stored(u64),
    /// The whole snapshot is durable. A reply to AppendEntries says when the follower's log continues from it.
    Received,
    /// The snapshot can't be used: it is damaged, or there is no room for it. The leader tries again later.
    Refused,
}

/// A proposal that a follower forwards to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Forward {
    /// Identifies the sender's process. Unlike [`Message::boot`], it never changes while that runs.
    pub process: u64,
    /// The number of the proposal. The leader takes only rising numbers, so it appends none twice.
    pub number: u64,
    /// The proposal.
    pub proposal: Proposal,
}

impl InstallSnapshot {
    /// The offset of the next piece.
    pub fn end(&self) -> u64 {
        self.offset.saturating_add(self.data.len() as u64)
    }
}

impl Body {
    /// Whether only a leader sends this on its own account.
    pub(crate) fn is_from_leader(&self) -> bool {
        matches!(self, Self::AppendEntries(_) | Self::Heartbeat(_))
    }
}

impl Message {
    /// How this message should be delivered.
    pub fn class(&self) -> Class {
        match &self.body {
            Body::AppendEntries(_) | Body::Forward(_) => Class::Bulk,
            Body::InstallSnapshot(_) => Class::Snapshot,
            _ => Class::Urgent,
        }
    }

    /// The approximate number of bytes on the wire.
    pub fn bytes(&self) -> usize {
        let body = match &self.body {
            Body::AppendEntries(append) => append.entries.iter().map(Entry::bytes).sum(),
            Body::Forward(forward) => forward.proposal.payload.len(),
            Body::Ask(_, text) | Body::Answer(_, text) => text.len(),
            Body::InstallSnapshot(piece) => piece.data.len() + piece.base.bytes(),
            Body::BeginLogAfter(base) => base.bytes(),
            _ => 0,
        };
        Self::OVERHEAD_BYTES + body
    }

    /// The most bytes that a message takes besides entries, payloads and pieces of snapshots.
    pub const OVERHEAD_BYTES: usize = 256;

    /// The version of this layout. It is the first byte of every encoded message.
    pub const VERSION: u8 = 5;
}

codec_struct! {
    Message after Self::VERSION {
        cluster, from, to, from_directory_id, bound_in, to_directory_id, boot, term, body
    }
    Stamp { number, sent, round }
    RequestVote { number, kind, last }
    RequestVoteReply { number, kind, granted }
    AppendEntries { stamp, prev, committed, compact_to, entries, time, acknowledged }
    Heartbeat { stamp, committed }
    AppendEntriesReply { stamp, promise, is_able_to_lead, applied, outcome }
    InstallSnapshot { number, base, content, offset, data, done }
    InstallSnapshotReply { number, outcome }
    Forward { process, number, proposal }
}

codec_enum! {
    VoteKind as "vote kind" { PreVote = 0, Vote = 1, Transfer = 2 }
    AppendOutcome as "append outcome" { Matched(index) = 0, Rejected { prev, hint } = 1, Heartbeat = 2 }
    Content as "snapshot content" { Streamed(number) = 0, Stored { length, checksum } = 1 }
    SnapshotOutcome as "snapshot outcome" { Stored(offset) = 0, Received = 1, Refused = 2 }
    Body as "message kind" {
        RequestVote(request) = 1, RequestVoteReply(reply) = 2, AppendEntries(append) = 3, AppendEntriesReply(reply) = 4,
        InstallSnapshot(piece) = 5, InstallSnapshotReply(reply) = 6, Forward(forward) = 7,
        ForwardRefused(number, refusal) = 8, ReadIndex(number) = 9, ReadIndexReply { number, index } = 10,
        TimeoutNow = 11, Removed(version) = 12, Heartbeat(heartbeat) = 13,
        BeginLogAfter(base) = 14, Replaced(version) = 15, LaterStart(boot) = 16, Ask(number, question) = 17,
        Answer(number, answer) = 18, Renew { of, last } = 19,
    }
}
