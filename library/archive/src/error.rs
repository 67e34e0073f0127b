//! The error type.

use std::io;
use std::path::PathBuf;
use std::time::SystemTime;

use littleraft::error::ReadError;
use littleraft_tools::RecoverError;

use crate::names::TimelineId;
use crate::summary::Contents;
use crate::time::Utc;

pub(crate) type Result<T, E = ArchiveError> = std::result::Result<T, E>;

/// The description of a missing object.
pub(crate) const MISSING: &str = "is missing";

/// An error from an archive operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// The URL does not identify a supported object store.
    #[error("invalid archive URL {url}: {reason}")]
    Url {
        /// The URL.
        url: String,
        /// The problem with the URL or with the related environment variables.
        reason: String,
    },
    /// The key file is unreadable or invalid.
    #[error("cannot use key file {}: {reason}", path.display())]
    KeyFile {
        /// The path of the file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// The object store is unreachable or has rejected a request.
    #[error("request to object store {url} failed: {reason}")]
    Store {
        /// The URL of the archive.
        url: String,
        /// The error message from the store.
        reason: String,
    },
    /// The store does not support conditional writes, so two writers could overwrite each other's
    /// objects.
    #[error(
        "object store {0} does not support conditional writes (If-None-Match); upgrade it or use \
         another store"
    )]
    Unconditional(String),
    /// The key is missing or wrong, or a key was given for an unencrypted archive.
    #[error("{0}")]
    KeyMismatch(&'static str),
    /// An object is missing or corrupt.
    #[error("archive object {object} {what}")]
    Corrupt {
        /// The object's name, relative to the archive URL.
        object: String,
        /// A description of the problem.
        what: String,
    },
    /// The object store has lost segments.
    #[error("segments {first} to {last} of timeline {timeline} are missing")]
    MissingSegments {
        /// The id of the timeline.
        timeline: TimelineId,
        /// The number of the first missing segment.
        first: u64,
        /// The number of the last missing segment.
        last: u64,
    },
    /// [Verification](crate::Archive::verify) has found these problems.
    #[error(
        "the archive has missing or corrupt objects:\n  {}",
        .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n  ")
    )]
    Verification(Vec<Self>),
    /// An object has a valid checksum, but this version cannot decode it.
    #[error(
        "archive object {object} is intact but cannot be decoded: {reason}; it may have been \
         written by another version"
    )]
    Unreadable {
        /// The object's name, relative to the archive URL.
        object: String,
        /// The decoder's error.
        reason: String,
    },
    /// A restore cannot create the timeline of the new cluster.
    #[error(
        "the archive is not writable: {0}; a restore must write to the archive, so grant write \
         access or pass --read-only"
    )]
    NotWritable(Box<Self>),
    /// The state machine failed to load a snapshot.
    #[error("cannot load the snapshot {object}: {source}")]
    Snapshot {
        /// The name of the snapshot's manifest.
        object: String,
        /// The error.
        source: io::Error,
    },
    /// The archive contains no snapshot.
    #[error(
        "nothing is archived at {0}; check that all members use this URL, and check the leader's \
         log for errors"
    )]
    Empty(String),
    /// No timeline contains the requested point in time.
    #[error(
        "point in time not found in the archive: {0}; run `archive list` to see what can be \
         restored"
    )]
    TargetNotFound(String),
    /// Entries before the requested point in time are missing.
    #[error(
        "timeline {timeline} has a gap after '{}' {}; choose a point in time outside the gap",
        Utc(*after),
        describe_gap_end(*until)
    )]
    Gap {
        /// The id of the timeline.
        timeline: TimelineId,
        /// The last restorable time before the gap.
        after: SystemTime,
        /// The first restorable time after the gap, if any.
        until: Option<SystemTime>,
    },
    /// The final state of this revision is unknown, because the archive is missing entries between
    /// this revision and the next.
    #[error(
        "the archive may lack the last changes made at revision {revision}, such as permission \
         changes; to restore the last archived state of that revision, use --from-timeline \
         {timeline} --at-cluster-time {} ({cause})",
        // Rounding this time could drop the last entry, or move it into the gap.
        humantime::format_rfc3339_nanos(*cluster_time)
    )]
    IncompleteRevision {
        /// The revision.
        revision: u64,
        /// The id of the timeline.
        timeline: TimelineId,
        /// The last [cluster time](crate::RecoveryTarget::ClusterTime) before the missing entries.
        cluster_time: SystemTime,
        /// The gap or the corrupt object.
        cause: Box<Self>,
    },
    /// More than one timeline matches. The error lists the candidates.
    #[error(
        "more than one timeline matches; choose one with --from-timeline:\n{}",
        .0.to_string().trim_end()
    )]
    Ambiguous(Contents),
    /// The leader's wall clock jumped, so that it skipped or repeated the requested time.
    #[error(
        "the time is ambiguous in timeline {timeline}, because the leader's clock skipped or \
         repeated it; use --at-cluster-time with {}",
        describe_alternatives(cluster_times)
    )]
    AmbiguousTime {
        /// The id of the timeline.
        timeline: TimelineId,
        /// The candidate [cluster times](crate::RecoveryTarget::ClusterTime).
        cluster_times: Vec<SystemTime>,
    },
    /// The timeline does not exist.
    #[error(
        "timeline {0} not found in the archive; run `archive list` to see the available timelines"
    )]
    TimelineNotFound(TimelineId),
    /// The timeline was not created by a restore.
    #[error(
        "timeline {0} was not created by a restore, so no member can be restored into it; to \
         restore a point in time from it, use --from-timeline"
    )]
    NotRestored(TimelineId),
    /// The timeline was created for a different cluster.
    #[error(
        "timeline {0} was created for different members or a different cluster token; use the \
         same values for every member"
    )]
    MembersMismatch(TimelineId),
    /// Another member of this cluster has already been restored.
    #[error(
        "another member has already been restored to '{time}' and created timeline {0}; restore \
         this member with `--timeline {0}` instead of a point in time; to use a different point in \
         time, start over with that member or use a new cluster token for all members",
        time = Utc(*.1)
    )]
    AlreadyRestored(TimelineId, SystemTime),
    /// The state machine failed during a replay.
    #[error("cannot apply the archived entries: {0}")]
    Replay(io::Error),
    /// The data directory of a restored replica cannot be created.
    #[error(transparent)]
    Directory(#[from] RecoverError),
    /// The replica cannot export entries or a snapshot, or a read barrier has failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The operation was interrupted. The writer rereads the archive and resumes from its current
    /// state.
    #[error("{0}")]
    Interrupted(&'static str),
    /// The operating system failed to provide a thread, random bytes or a file.
    #[error("system error: {0}")]
    System(#[from] io::Error),
}

impl ArchiveError {
    pub(crate) fn corrupt(object: &str, what: impl Into<String>) -> Self {
        let object = object.into();
        let what = what.into();
        Self::Corrupt { object, what }
    }

    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Self::Corrupt { what, .. } if what == MISSING)
    }

    pub(crate) fn unreadable(object: &str, reason: impl ToString) -> Self {
        let object = object.into();
        let reason = reason.to_string();
        Self::Unreadable { object, reason }
    }
}

fn describe_gap_end(until: Option<SystemTime>) -> String {
    match until {
        Some(time) => format!("and resumes at '{}'", Utc::after(time)),
        None => "and no later snapshot".into(),
    }
}

fn describe_alternatives(times: &[SystemTime]) -> String {
    let quoted = times.iter().map(|time| format!("'{}'", Utc(*time)));
    quoted.collect::<Vec<_>>().join(" or ")
}
