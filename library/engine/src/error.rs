//! Errors, by operation. Each says what the caller can do next.

use std::sync::Arc;

use little_raft_core::ConfigError;
pub use little_raft_core::{ChangeError, DecodeError};
use little_raft_core::{Position, ReplicaId};
use thiserror::Error;

pub use self::client::ClientError;

pub use self::propose::{ProposeError, UnknownCause};
pub use self::start::StartError;
pub use crate::entry_id::EntryId;
use crate::pending::Abandoned;

mod client;

mod propose;
mod start;

/// Follows the description of a corrupt log or snapshot that has not been repaired.
const CORRUPTION_HINT: &str = "this replica can't be trusted with its votes and entries any more: while a \
    majority of the others is up, it heals by itself, or else remove it from its group, move the \
    directory aside and add it anew; otherwise keep all directories, and recover the group or \
    restore a backup";

/// Another replica refuses this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The other replica.
    pub by: ReplicaId,
    /// Its reason, with advice.
    pub reason: Arc<str>,
}

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "replica {} refuses this one: {}", self.by, self.reason)
    }
}

/// Why a read gave nothing. It can always be tried again.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No leader confirmed it in time.
    #[error("no leader confirmed the read in time; try again once a majority is up")]
    NoLeader,
    /// No leader was found in time, and others refuse this replica.
    #[error("no leader was found in time, and {0}")]
    Refused(Refused),
    /// The index was not applied here in time: this replica lags, or no such index exists yet.
    #[error(
        "index {index} was not applied here in time; this replica lags, or the index is not one of this group's"
    )]
    NotReached {
        /// The index.
        index: u64,
    },
    /// The state machine was busy all the time.
    #[error(
        "the state machine here was busy until the read's time was over; try again, or ask another replica"
    )]
    MachineBusy,
    /// Too many reads or leader queries are pending on this replica. Retry with backoff.
    #[error("too many requests are pending; try again later")]
    Busy,
    /// The question is too long.
    #[error(
        "a question has at most {bytes_max} bytes, and this one {bytes}; propose a command, or ask in parts"
    )]
    TooLong {
        /// The length of the question in bytes.
        bytes: usize,
        /// The greatest length in bytes.
        bytes_max: usize,
    },
    /// The replica has stopped.
    #[error("the replica has stopped; its status says why")]
    Stopped,
    /// The replica is repairing corrupt data.
    #[error("the replica is repairing corrupt data; try again later, or use another replica")]
    Repairing,
    /// The log no longer contains the entry.
    #[error("entry {index} is no longer in the log; read the state and resume after its index")]
    Compacted {
        /// The index that was requested.
        index: u64,
    },
    /// The log cannot be read.
    #[error("cannot read the log: {0}")]
    Storage(StorageError),
    /// A snapshot cannot be taken or stored. The log is kept.
    #[error("cannot take a snapshot: {0}")]
    Snapshot(Arc<str>),
    /// The closure panicked. The replica goes on.
    #[error("the closure of this read panicked")]
    Panicked,
}

impl ReadError {
    /// The error for a replica without a leader.
    pub(crate) fn no_leader(refused: Option<&Refused>) -> Self {
        refused.cloned().map_or(Self::NoLeader, Self::Refused)
    }
}

impl Abandoned for ReadError {
    fn abandoned() -> Self {
        Self::Stopped
    }
}

/// Why leadership did not go to another replica. All but the last say that nothing was begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransferError {
    /// The replica that was asked does not lead. Ask the leader.
    #[error("this replica does not lead; {}", whom_to_ask(*.leader))]
    NotLeader {
        /// The leader, as far as this replica knows.
        leader: Option<ReplicaId>,
    },
    /// No other replica of its group can lead.
    #[error("no other replica of this group can lead; add a voter, or promote one, first")]
    NobodyElse,
    /// It is a witness.
    #[error("replica {id} is a witness and can't lead; name a voter that is none")]
    Witness {
        /// The replica.
        id: ReplicaId,
    },
    /// It does not vote, as far as this replica knows.
    #[error("replica {id} is no voter of this group and can't lead; name one, or promote it first")]
    NotAVoter {
        /// The replica.
        id: ReplicaId,
    },
    /// No other replica was seen to lead in time, or this replica has stopped.
    #[error(
        "nobody took over in time; see whether the one meant runs and can be reached, and try again"
    )]
    NotTaken,
}

impl Abandoned for TransferError {
    fn abandoned() -> Self {
        Self::NotTaken
    }
}

fn whom_to_ask(leader: Option<ReplicaId>) -> String {
    match leader {
        Some(id) => format!("ask replica {id}, which does"),
        None => "nobody is known to, try again after an election".into(),
    }
}

/// Why a group's members were not changed, or not as asked. All are definite, and nothing was changed and nothing will be,
/// but for the last three: [`NotCaughtUp`](Self::NotCaughtUp), [`Undone`](Self::Undone) and [`Unknown`](Self::Unknown).
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MembersError {
    /// It names no change.
    #[error("the change is empty; say what is to change")]
    Empty,
    /// A member was to join as replica 0.
    #[error(
        "0 is no replica's id; nothing was changed, give a new one an id above it that was never used"
    )]
    ZeroId,
    /// The built-in cluster can't reach a member at this address.
    #[error("{address:?} is no address of the form host:port; nothing was changed")]
    BadAddress {
        /// The address.
        address: String,
    },
    /// No leader was found in time.
    #[error("no leader was found in time; nothing was changed, try again once a majority is up")]
    NoLeader,
    /// Too much is waiting.
    #[error("too much is waiting to be committed; nothing was changed, try again later")]
    Busy,
    /// The leader's disk is full.
    #[error("the leader's disk is full; nothing was changed, make room on it")]
    DiskFull,
    /// Another change was under way all the time.
    #[error(
        "another change of members is still under way; nothing was changed, try again after it"
    )]
    UnderWay,
    /// The membership has another version than was expected.
    #[error(
        "the membership is at version {found}, not at {expected}; nothing was changed, look at it again"
    )]
    OtherVersion {
        /// The version that was expected.
        expected: u64,
        /// The version that it had when the leader was asked.
        found: u64,
    },
    /// It can't be changed like that.
    #[error("{}; nothing was changed", describe(.0))]
    Refused(ChangeError),
    /// The replica has stopped.
    #[error("the replica has stopped; nothing was changed, its status says why")]
    Stopped,
    /// The replica is repairing corrupt data.
    #[error("the replica is repairing corrupt data; nothing was changed, try another replica")]
    Repairing,
    /// It was changed, but these have not caught up in time: they become voters once they have. Whoever they are to
    /// replace votes until then.
    #[error(
        "{} joined, but did not catch up in time ({}): it votes once it has; remove it if it never will",
        list(.members),
        describe(.why)
    )]
    NotCaughtUp {
        /// The new members.
        members: Vec<ReplicaId>,
        /// The leader's reason.
        why: ChangeError,
    },
    /// These joined to vote, and another change removed or demoted them before they did.
    #[error("{} joined, and another change took that back before it voted; look at the members", list(.members))]
    Undone {
        /// The new members.
        members: Vec<ReplicaId>,
    },
    /// Its time was over, the replica stopped, or a snapshot took the place of what would tell: it may
    /// have been changed, or may yet be.
    #[error("the outcome is unknown: look at the members before you try again")]
    Unknown,
}

impl Abandoned for MembersError {
    fn abandoned() -> Self {
        Self::Unknown
    }
}

fn describe(error: &ChangeError) -> String {
    match error {
        ChangeError::UnderWay => "another change of members is under way".into(),
        ChangeError::Unknown(id) => format!("replica {id} is no member; name one that is"),
        ChangeError::Known(id) => {
            format!("replica {id} is a member already; give a new one an id that was never used")
        }
        ChangeError::AddressInUse(address, by) => {
            format!("{address} is the address of replica {by}; every member needs its own")
        }
        ChangeError::NoQuorum(absent) => {
            let absent = list(absent);
            format!("there is no majority without {absent}, out of contact now; bring it back, or remove it first")
        }
        ChangeError::NobodyToLead => {
            "too few full replicas would have all entries, since witnesses drop them; wait until another has caught up"
                .into()
        }
        ChangeError::NoVoters => {
            "nobody would be left to vote and lead; keep a voter that is no witness, or add one first"
                .into()
        }
        ChangeError::Lags(id, Some(entries)) => {
            format!("replica {id} lacks {entries} entries, and can vote once it has caught up")
        }
        ChangeError::Lags(id, None) => {
            format!("replica {id} is out of contact; see that it runs and is reached at its address")
        }
        ChangeError::Witness(id) => {
            format!("replica {id} is a witness and can't lead; give a priority to a full replica")
        }
        ChangeError::StillAnswers(id) => {
            format!("replica {id} was not silent for ten election timeouts; a second one may run under its id")
        }
        ChangeError::NewerLog(id) => {
            format!("replica {id} has newer entries than the leader, and may have the only copy; keep its directory")
        }
        ChangeError::Timing(timing) => ConfigError::Timing(*timing).to_string(),
        _ => "the changes can't be read: they come from another version".into(),
    }
}

fn list(ids: &[ReplicaId]) -> String {
    let named = ids.iter().map(|id| format!("replica {id}"));
    named.collect::<Vec<_>>().join(", ")
}

/// An error of a [`Storage`](crate::storage::Storage).
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StorageError {
    /// There is no room. Nothing was written; trying again may succeed.
    #[error("no space is left: {0}")]
    NoSpace(Arc<str>),
    /// The entries are no longer in the log: a snapshot stands for them.
    #[error("{0}")]
    Compacted(Arc<str>),
    /// The storage has lost or altered what was written to it.
    #[error("{0}")]
    Damaged(Arc<str>),
    /// The data was bootstrapped by other members than those given.
    #[error("{0}")]
    OtherInitialMembers(Arc<str>),
    /// Anything else. Nothing more can be trusted to reach the disk: the replica stops (rule 2).
    #[error("{0}")]
    Fatal(Arc<str>),
}

/// Treats every I/O error as a failure of the disk, and none as corruption.
impl From<std::io::Error> for StorageError {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::StorageFull => Self::no_space(error),
            _ => Self::fatal(error),
        }
    }
}

impl StorageError {
    /// A fatal error that says what happened, to what, and what to do.
    pub fn fatal(text: impl ToString) -> Self {
        Self::Fatal(text.to_string().into())
    }

    /// No room, and where.
    pub fn no_space(text: impl ToString) -> Self {
        Self::NoSpace(text.to_string().into())
    }
}

/// Why a replica no longer runs.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StopReason {
    /// `Replica::stop` was called, or the last handle dropped.
    #[error("it was asked to stop")]
    Requested,
    /// It is no longer a member of its group.
    #[error("it was told that it was removed from its group; if it wasn't, start it again")]
    Removed,
    /// It has joined a group that has it for a witness, and was started with a state machine, or the other way round.
    #[error(
        "its group has it for a witness and it was started with a state machine, or the other way round: \
         remove it from the group, move its data directory aside, and add it anew as what it is to be"
    )]
    RoleMismatch,
    /// The leader lacks entries that are committed here. The replica keeps its log and refuses to
    /// start again, because it may have the last copy.
    #[error(
        "the other replicas have lost entries that were committed: they have another one at {at}. Most likely one of them was \
         restored from an older copy of its data directory. This replica may have the only complete copy of the data: keep its \
         directory, stop the others, and recover the group from it"
    )]
    GroupLostEntries {
        /// The position at which the leader's log differs.
        at: Position,
    },
    /// Its log or a snapshot could not be written or read.
    #[error("its storage failed: {0}")]
    Storage(Arc<str>),
    /// The log is corrupt, and was not repaired.
    #[error("{0}; {CORRUPTION_HINT}")]
    Damaged(Arc<str>),
    /// The newest snapshot is corrupt, and was not repaired. The log is intact.
    #[error("{0}; {CORRUPTION_HINT}")]
    DamagedSnapshot(Arc<str>),
    /// The state machine reported that its state is corrupt, and it was not repaired.
    #[error("its state is corrupt: {0}")]
    DamagedState(Arc<str>),
    /// The replica moved its corrupt data aside, but then failed to start.
    #[error("it failed to restart after a repair: {error}")]
    RestartFailed {
        /// The message of the [`StartError`].
        error: Arc<str>,
        /// Whether data is still corrupt or missing.
        is_corrupt: bool,
    },
    /// The state machine reported an error.
    #[error("its state machine failed: {0}")]
    Machine(Arc<str>),
    /// The cluster version is higher than this binary supports. The replica has applied nothing
    /// under that version, and continues when it is restarted with a newer binary.
    #[error(
        "this binary supports version {binary_version} of the state machine, but the cluster is at \
         version {cluster_version}; upgrade this replica"
    )]
    BinaryTooOld {
        /// The [version](crate::StateMachine::VERSION) that this binary supports.
        binary_version: u32,
        /// The version that is in effect.
        cluster_version: u32,
    },
    /// Its state machine is not what a majority's is.
    #[error(
        "at index {index} its state was not the same as that of a majority: members were restored from copies of different \
         moments, the state machine is not deterministic, its snapshot leaves something out, replicas run different versions of \
         it, or memory is damaged; this replica may hold entries that no other has, so save its data directory first; \
         then remove it and add a new one"
    )]
    Diverged {
        /// The index at which the states were compared.
        index: u64,
    },
    /// Its state machine panicked at a command. Start a corrected program, or skip the entry.
    #[error("its state machine panicked at entry {entry}: {text}")]
    Command {
        /// The entry with the command.
        entry: EntryId,
        /// The text of the panic.
        text: Arc<str>,
    },
    /// It has applied an entry that its group skips.
    #[error(
        "it has applied entry {entry}, which its group has skipped, so its state is not that of the others; remove it and add \
         a new one"
    )]
    NotSkipped {
        /// The entry.
        entry: EntryId,
    },
    /// Something panicked.
    #[error("a panic: {0}")]
    Panic(Arc<str>),
}

impl StopReason {
    /// Whether it stopped because something broke, rather than because it was asked to or removed.
    pub fn is_failure(&self) -> bool {
        !matches!(self, Self::Requested | Self::Removed)
    }
}

impl Abandoned for StopReason {
    fn abandoned() -> Self {
        Self::Panic("while it stopped".into())
    }
}

impl From<StorageError> for StopReason {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Damaged(text) => Self::Damaged(text),
            other => Self::Storage(other.to_string().into()),
        }
    }
}
