//! The errors of an archive.

use std::io;
use std::path::PathBuf;
use std::time::SystemTime;

use little_raft::error::ReadError;
use little_raft_tools::RecoverError;

use crate::time::Utc;
use crate::{Contents, HistoryId};

pub(crate) type Result<T, E = ArchiveError> = std::result::Result<T, E>;

/// The fault of an object that the store doesn't have.
pub(crate) const MISSING: &str = "is missing";

/// The error of an archive.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// The URL names no store.
    #[error("{url} can't be an archive: {reason}")]
    Url {
        /// The URL.
        url: String,
        /// The fault in the URL, or in the variables for it.
        reason: String,
    },
    /// The key file can't be used.
    #[error("the key file {} can't be used: {reason}", path.display())]
    KeyFile {
        /// The file.
        path: PathBuf,
        /// The fault.
        reason: String,
    },
    /// The store can't be reached, or refuses.
    #[error("the store of {url} fails: {reason}")]
    Store {
        /// The archive.
        url: String,
        /// The store's own words.
        reason: String,
    },
    /// The store overwrites an object although it was told not to. Two writers could then mix.
    #[error(
        "the store of {0} has no conditional writes (If-None-Match); upgrade it, or choose another"
    )]
    Unconditional(String),
    /// The archive has another key, or none.
    #[error("{0}")]
    OtherKey(&'static str),
    /// An object is missing, or is not as it was written.
    #[error("the object {object} of the archive {what}")]
    Damaged {
        /// Its name behind the archive's URL.
        object: String,
        /// The fault.
        what: String,
    },
    /// An object has a valid checksum, but this version can't decode it.
    #[error(
        "the object {object} of the archive is intact but cannot be decoded: {reason}; it may have been written by another version"
    )]
    Unreadable {
        /// Its name relative to the archive's URL.
        object: String,
        /// The decoder's error.
        reason: String,
    },
    /// A restore can't write the history of the new cluster.
    #[error(
        "the archive is not writable: {0}; a restore records the new cluster in the archive, unless you pass --read-only"
    )]
    NotWritable(Box<Self>),
    /// The state machine failed to load a snapshot.
    #[error("cannot load the snapshot {object}: {source}")]
    Snapshot {
        /// The name of the object that describes the snapshot.
        object: String,
        /// The error.
        source: io::Error,
    },
    /// The archive has no snapshot.
    #[error(
        "nothing is archived at {0}; is that the URL that all members have? Then the leader's log says what fails"
    )]
    Empty(String),
    /// No history has the moment.
    #[error("the archive doesn't have this moment: {0}; `archive list` shows what it has")]
    NoSuchMoment(String),
    /// Entries before the moment are missing.
    #[error(
        "history {history} has a gap after '{}', {}; name a moment outside of the gap",
        Utc(*after),
        until.map_or("and no snapshot behind it".into(), |time| format!("and goes on at '{}'", Utc::after(time)))
    )]
    Gap {
        /// The history.
        history: HistoryId,
        /// The last moment before the gap.
        after: SystemTime,
        /// The first moment behind the gap, if there is one.
        until: Option<SystemTime>,
    },
    /// Entries are missing before the next revision, so the last state of this one is unknown.
    #[error(
        "the archive may lack the last changes of revision {revision}, for example to permissions; \
         for its last archived state, use --from-history {history} --at-cluster-time {} ({cause})",
        // Rounding this time could drop the last entry, or move it into the gap.
        humantime::format_rfc3339_nanos(*cluster_time)
    )]
    IncompleteRevision {
        /// The revision.
        revision: u64,
        /// The history.
        history: HistoryId,
        /// The last [cluster time](crate::Moment::ClusterTime) before the missing entries.
        cluster_time: SystemTime,
        /// The gap or the corrupted object.
        cause: Box<Self>,
    },
    /// More than one history could be meant. The error lists them.
    #[error(
        "more than one history could be meant; choose one with --from-history:\n{}",
        .0.to_string().trim_end()
    )]
    Ambiguous(Contents),
    /// The leader's wall clock jumped, so that it skipped or repeated the requested time.
    #[error(
        "the time is ambiguous in history {history}, because the leader's clock skipped or repeated it; use --at-cluster-time with {}",
        Vec::from_iter(cluster_times.iter().map(|time| format!("'{}'", Utc(*time)))).join(" or ")
    )]
    AmbiguousTime {
        /// The history.
        history: HistoryId,
        /// The [cluster times](crate::Moment::ClusterTime) that could be meant.
        cluster_times: Vec<SystemTime>,
    },
    /// The archive has no such history.
    #[error("the archive has no history {0}; `archive list` shows those that it has")]
    NoSuchHistory(HistoryId),
    /// The history was not opened by a restore.
    #[error(
        "history {0} began with no restore, so no member can be restored for it; to go back to a moment in it, use --from-history"
    )]
    NotRestored(HistoryId),
    /// The history was opened for another group.
    #[error(
        "history {0} was opened for other members, or for another cluster token; give each member the same"
    )]
    OtherMembers(HistoryId),
    /// Another member of this group was restored already.
    #[error(
        "another of these members was restored to '{time}' already, and has opened history {0}: restore this one with `--history {0}` \
         in place of the moment; to choose another moment, begin again with that member, or give all another cluster token",
        time = Utc(*.1)
    )]
    Opened(HistoryId, SystemTime),
    /// The state machine fails in a replay.
    #[error("the archived entries can't be applied: {0}")]
    Replay(io::Error),
    /// The directory of a restored replica can't be made.
    #[error(transparent)]
    Directory(#[from] RecoverError),
    /// The replica cannot export entries or a snapshot, or confirm what is committed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The writer has to look at the archive again, and goes on from what it finds.
    #[error("{0}")]
    Interrupted(&'static str),
    /// The system refuses a thread, randomness, or a file.
    #[error("the system refuses: {0}")]
    System(#[from] io::Error),
}

impl ArchiveError {
    pub(crate) fn damaged(object: &str, what: impl Into<String>) -> Self {
        let (object, what) = (object.into(), what.into());
        Self::Damaged { object, what }
    }

    pub(crate) fn unreadable(object: &str, reason: impl ToString) -> Self {
        let (object, reason) = (object.into(), reason.to_string());
        Self::Unreadable { object, reason }
    }
}
