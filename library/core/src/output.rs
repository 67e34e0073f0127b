//! The outputs of [`Raft`](crate::Raft): all that it wants to be done.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use crate::message::{InstallSnapshot, InstallSnapshotReply};
use crate::{Base, Entry, HardState, Message, Position, Question, ReplicaId, Timing};

/// All that must be done after some inputs. [`Raft::outputs`](crate::Raft::outputs) returns it.
///
/// The order doesn't matter, and all may be done at the same time, except where a field says what must come first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Outputs {
    /// Send these messages now. They need not wait for `write`: the replica itself holds back a message that promises
    /// durability until [`Input::Flushed`](crate::Input::Flushed) (rule 1).
    pub messages: Vec<Box<Message>>,
    /// Make this durable, in the order of the writes' numbers. Then report [`Input::Flushed`](crate::Input::Flushed).
    pub write: Option<Write>,
    /// Send this reply to the leader once `write` is durable, and not before (rule 1). It may be lost like any message.
    pub acknowledgement: Option<Box<Message>>,
    /// Replace the state of the state machine by the snapshot with this base, before anything in `apply`. Then report
    /// [`Input::Applied`](crate::Input::Applied). It is the snapshot of the last
    /// [`Input::SnapshotStored`](crate::Input::SnapshotStored).
    pub install: Option<Base>,
    /// Apply these entries in order. Then report [`Input::Applied`](crate::Input::Applied). They are committed, and
    /// durable on this replica.
    pub apply: Apply,
    /// The proposals that will never be appended, by number.
    pub refused: Vec<(u64, Refusal)>,
    /// The answers to reads, by ticket. A read may be served once the state machine has applied the index.
    pub reads: Vec<(u64, Result<u64, Refusal>)>,
    /// Questions to this leader's state machine, in rising order of the index that it must have applied. Answer each by
    /// [`Input::Answer`](crate::Input::Answer).
    pub questions: Vec<Question>,
    /// The answers of the leader's state machine, by the number of the question.
    pub answers: Vec<(u64, Bytes)>,
    /// Read entries from storage for a replica that is far behind. Answer each with
    /// [`Input::Fetched`](crate::Input::Fetched).
    pub fetch: Vec<Fetch>,
    /// Pieces of a snapshot that this follower needs, each with its sender. Store them, reply, and report the whole snapshot
    /// by [`Input::SnapshotStored`](crate::Input::SnapshotStored).
    pub pieces: Vec<(ReplicaId, Box<InstallSnapshot>)>,
    /// The replies of followers to pieces of a snapshot. [`Raft::followers`](crate::Raft::followers) says who needs one.
    pub snapshot_replies: Vec<(ReplicaId, InstallSnapshotReply)>,
    /// Events for an observer.
    pub events: Vec<RaftEvent>,
}

/// Something to make durable as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Write {
    /// Rises by one with each write.
    pub number: u64,
    /// The new hard state.
    pub hard_state: HardState,
    /// The new beginning of the log. If the log has an entry with this position, the entries after it stay. Otherwise
    /// all entries are dropped.
    pub base: Option<Box<Base>>,
    /// Consecutive new entries. They replace all entries from the first one's index on.
    pub entries: Arc<[Entry]>,
}

/// Entries for the state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Apply {
    /// There is nothing to apply.
    #[default]
    Nothing,
    /// Consecutive entries, in one or more slices. No slice is empty.
    Entries(Vec<Arc<[Entry]>>),
    /// The entries from `first` to `last`. They are durable, and must be read from storage.
    Stored {
        /// The first index.
        first: u64,
        /// The last index.
        last: u64,
    },
}

impl Apply {
    /// The index of the last entry.
    pub fn last(&self) -> Option<u64> {
        match self {
            Self::Nothing => None,
            Self::Entries(slices) => slices.last()?.last().map(|entry| entry.position.index),
            Self::Stored { last, .. } => Some(*last),
        }
    }
}

/// Entries to read from storage.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fetch {
    /// The replica that needs the entries.
    pub to: ReplicaId,
    /// The first index.
    pub first: u64,
    /// The last index.
    pub last: u64,
    /// Stop after this many bytes, but read at least one entry.
    pub bytes_max: usize,
}

/// Why a proposal or a read was refused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Refusal {
    /// No leader is known. Nothing was proposed. Try again after the next election.
    NoLeader,
    /// The leader is transferring leadership. Nothing was proposed. Try again soon.
    Transferring,
    /// Too many bytes are uncommitted, or too many reads wait. Nothing was proposed. Try again later.
    Busy,
    /// The leader's disk is full, and no other voter can take over. Nothing was proposed.
    DiskFull,
    /// The membership has this version, and not the one that the proposal names. Nothing was proposed.
    OtherVersion(u64),
    /// The membership can't be changed like that. Nothing was proposed.
    Change(ChangeError),
    /// The proposal was to follow one that is not in the log. This is the last one with its prefix that is, or zero. Those between it and
    /// this proposal will never be appended either.
    Gap(u64),
    /// Another process has used the prefix of this number in this term. No proposal with it was or will be appended for this
    /// process. Try again with another prefix.
    PrefixInUse,
    /// This replica is a witness and has no state machine. Nothing was proposed. Ask another replica.
    Witness,
}

/// Why a change of the membership was refused. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ChangeError {
    /// The previous change, or the first entry of the leader's term, is not committed yet. Try again.
    UnderWay,
    /// There is no such member.
    Unknown(ReplicaId),
    /// There already is such a member.
    Known(ReplicaId),
    /// Another member has this address.
    AddressInUse(String, ReplicaId),
    /// No voter that can lead would be left. Witnesses only hand over.
    NoVoters,
    /// The new voters would have no majority in contact with the leader, so nothing could be committed. These have no
    /// contact.
    NoQuorum(Vec<ReplicaId>),
    /// Witnesses would vote, but too few voters that can lead have caught up.
    NobodyToLead,
    /// The new voter has not caught up: it lacks this many entries, or has no contact with the leader.
    Lags(ReplicaId, Option<u64>),
    /// These timeouts can't work together.
    Timing(Timing),
    /// The member is a witness. It doesn't stay leader, so it has no priority.
    Witness(ReplicaId),
    /// The member is not renewed, because the leader has heard it within the last ten election timeouts, or has not led for so long.
    StillAnswers(ReplicaId),
    /// The member is not renewed, because it has a newer entry than the leader.
    NewerLog(ReplicaId),
    /// The list of changes can't be decoded.
    Unreadable,
}

/// The server states (Raft, figure 4), and the pre-vote before a candidacy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum State {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether it would be elected.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
}

/// An event for an observer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RaftEvent {
    /// The term, its leader or this replica's state changed.
    Leadership {
        /// The term.
        term: u64,
        /// The leader of the term, if it is known.
        leader: Option<ReplicaId>,
        /// This replica's state.
        state: State,
    },
    /// This replica asks whether it would be elected, or for votes.
    Campaigns(Campaign),
    /// This replica refused its vote, or a pre-vote, to this candidate.
    VoteRefused(ReplicaId, VoteRefusal),
    /// This leader stepped down.
    SteppedDown(StepDown),
    /// This replica was removed from the group. Its peers no longer answer.
    Removed,
    /// By the committed membership of this version, another data directory has this replica's id. So its own was wiped or
    /// replaced. It neither votes nor campaigns until the group has renewed it, or has added it again (rule 13).
    Replaced(u64),
    /// The leader has another entry at this position than the one that is committed here. The replica must stop: it may
    /// have the last copy of committed entries. That is durable by now.
    Diverged(Position),
    /// A peer has heard of a later start of this replica, so this one takes a higher number. Its clock went back, or a second replica
    /// runs on a copy of its data directory.
    StaleStart,
    /// This leader has found where this follower's log matches its own, for the first time since the follower started or this replica
    /// leads.
    Matches(ReplicaId),
    /// This member, or this replica itself, has lost entries up to this position, which it had acknowledged. The leader sends them
    /// again. Until the member has them, it votes for nobody who lacks them.
    LostEntries(ReplicaId, Position),
    /// The membership says that this replica is a witness, and [`Config::witness`](crate::Config::witness) says that it
    /// is not, or the other way round. The replica must stop.
    WitnessMismatch,
    /// A message from this replica was ignored.
    Ignored(ReplicaId, IgnoreReason),
}

/// Why an election began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Campaign {
    /// No message from a leader has arrived for this time. The leader is named if it was known until now.
    Silence(Option<ReplicaId>, Duration),
    /// This leader transfers leadership to this replica.
    Transfer(ReplicaId),
}

/// Why a vote was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum VoteRefusal {
    /// A leader is alive (rule 6), or may rely on a lease promise (rule 8).
    HasLeader(Option<ReplicaId>),
    /// The candidate's log ends here, and lacks entries that this replica has.
    OldLog(Position),
    /// The candidate's term is over.
    OldTerm,
    /// This replica has voted for another candidate in this term.
    Voted(ReplicaId),
    /// This replica may not vote now, because the group may know its id by another data directory (rule 13).
    MayNotVote,
}

/// Why a leader stepped down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StepDown {
    /// It has transferred leadership to this replica.
    Transferred(ReplicaId),
    /// This replica has a higher term, so there was an election without this leader.
    HigherTerm(ReplicaId),
    /// No quorum answered for an election timeout.
    NoContact,
    /// For an election timeout, a quorum of the others had entries durably that this leader's own disk had not.
    SlowDisk,
    /// For five election timeouts nothing was committed, and no quorum took new entries. Or the leader isn't able to lead, and its
    /// disk didn't give it what its successor lacks.
    NoProgress,
    /// The leader is no longer a voter, and has tried to transfer leadership.
    NotAVoter,
}

/// Why a message was ignored (rule 7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum IgnoreReason {
    /// The message is for another cluster, group or replica.
    OtherRecipient,
    /// The sender's data directory is not the one that its member is bound to.
    SenderDirectoryId,
    /// The message is for a replica with this id, but with another data directory.
    RecipientDirectoryId,
    /// The message was sent before the sender's last restart, or by a second replica on a copy of its data directory.
    FormerBoot,
    /// The term is so far above this replica's that elections can hardly have reached it. This replica has raised its own
    /// term a little (rule 7).
    DistantTerm,
}
