//! The failures that stop a replica or prevent its start.

use std::fmt::{self, Display};
use std::path::PathBuf;
use std::sync::Arc;

use littleraft_core::{LogId, ReplicaId};
use thiserror::Error;

use super::storage::StorageError;

/// The hint that is appended to errors about corruption that has not been repaired.
const CORRUPTION_HINT: &str = "if the other members form a majority, self-healing repairs this \
    replica, or you can remove it from the cluster, move its data aside and add it as a new \
    member; otherwise keep all data directories, and run `recover` on a healthy member or restore \
    a backup";

/// The hint for data that the other members could replace. It states that condition, because all
/// replicas may report the same error, and would bootstrap an empty cluster without their data.
pub(crate) const REJOIN_HINT: &str = "only if the other members form a majority that accepts \
    writes, move this replica's data directory and state aside, and restart it";

/// The hint for a command or a snapshot that another version of the application has written.
pub(crate) const INCOMPATIBLE_HINT: &str = "the data is intact, so restart this replica with a \
    binary that can decode it; a new command needs a `required_version`, a new field needs \
    `#[serde(default, skip_serializing_if = ...)]`, and an existing field or variant must keep its \
    name and type, even if it is retired";

/// A failure that has stopped a replica or prevented its start, such as a failed fsync, corruption
/// that cannot be repaired, or a panic in the state machine.
///
/// Show its message to an operator. It names the cause, and a remedy if there is one.
#[derive(Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct FatalError(pub(crate) FatalCause);

impl FatalError {
    /// Returns whether the replica's data is corrupt, conflicts with that of the other members, or
    /// does not belong to its cluster. A supervisor should then not restart the replica, because it
    /// would fail again. **Never delete the data automatically**, because it may be the only
    /// complete copy.
    pub fn is_invalid_data(&self) -> bool {
        match &self.0 {
            FatalCause::Replaced
            | FatalCause::ClusterLostEntries { .. }
            | FatalCause::ClusterConflict { .. }
            | FatalCause::PredecessorRunning { .. }
            | FatalCause::Corrupt(_)
            | FatalCause::CorruptState(_)
            | FatalCause::Diverged { .. }
            | FatalCause::ForeignState
            | FatalCause::ExistingState
            | FatalCause::UnusableState(_)
            | FatalCause::Blocked { .. } => true,
            FatalCause::StartFailed { is_invalid_data, .. } => *is_invalid_data,
            FatalCause::Open(error) => matches!(error, StorageError::Corrupt(_)),
            FatalCause::Outdated { .. }
            | FatalCause::OutdatedStateMachine { .. }
            | FatalCause::UnknownFormat(_)
            | FatalCause::Storage(_)
            | FatalCause::Machine(_)
            | FatalCause::Command { .. }
            | FatalCause::Panic(_)
            | FatalCause::Restore(_)
            | FatalCause::NotMounted { .. } => false,
        }
    }
}

/// Prints the message, so that it is readable when `main` returns the error.
impl fmt::Debug for FatalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}

/// The cause of a [`FatalError`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FatalCause {
    /// The replica's id now belongs to another data directory.
    #[error(
        "another data directory has replaced this one in the cluster; use the newer directory if \
         it still exists; otherwise, {REJOIN_HINT}"
    )]
    Replaced,
    /// The leader is missing entries that this replica has committed. Because this replica may have
    /// the only remaining copy of those entries, it keeps its log and refuses to start again.
    #[error(
        "the other replicas have lost committed entries: their log differs at {at}, most likely \
         because one of them was restored from an older copy of its data directory; this replica \
         may have the only complete copy of the data, so keep its directory, stop the others, and \
         recover the cluster from it; if this replica was itself restored from an older copy, then \
         {REJOIN_HINT}"
    )]
    ClusterLostEntries {
        /// The position at which the leader's log differs.
        at: LogId,
    },
    /// A sole initial member lost its data and bootstrapped a second cluster, and both clusters
    /// exist. This replica belongs to the second one, unless its lost volume has returned. Its data
    /// is kept, because clients may have written to it.
    #[error(
        "replica {peer} belongs to another running cluster with the same settings, so one of the \
         two was bootstrapped after a loss of data; if it was this one, save any data written \
         since, move the data directory aside, and join the other cluster"
    )]
    ClusterConflict {
        /// A member of the other cluster.
        peer: ReplicaId,
    },
    /// The cluster from which this one was restored or recovered still has a leader, or an earlier
    /// replacement of it does.
    #[error(
        "this cluster was restored or recovered, but replica {peer} of the cluster that it \
         replaces is still working, or was restored or recovered separately; decide which of the \
         two to keep, stop all replicas of the other, and move their data aside"
    )]
    PredecessorRunning {
        /// A member of the old cluster.
        peer: ReplicaId,
    },
    /// The cluster uses a feature of a newer release of this library.
    #[error(
        "the cluster needs Little Raft {}.{} or later, but this binary has {}.{}; the data is \
         intact, so restart this replica with a newer binary",
        needed.0, needed.1, own.0, own.1
    )]
    Outdated {
        /// The lowest major and minor version that the cluster allows.
        needed: (u32, u32),
        /// The major and minor version of this library.
        own: (u32, u32),
    },
    /// The cluster has finished the upgrade to a newer version of the state machine.
    #[error(
        "the cluster has version {needed} of the state machine, but this binary has version {own}; \
         a finished upgrade cannot be rolled back; the data is intact, so restart this replica \
         with a newer binary"
    )]
    OutdatedStateMachine {
        /// The version of the cluster.
        needed: u32,
        /// The version of this binary.
        own: u32,
    },
    /// Data has a valid checksum, but cannot be decoded. A repair must not move it aside.
    #[error("{0}")]
    UnknownFormat(Arc<str>),
    /// Reading or writing the log or a snapshot failed.
    #[error("storage failed: {0}")]
    Storage(Arc<str>),
    /// The log is corrupt, and was not repaired.
    #[error("{0}; {CORRUPTION_HINT}")]
    Corrupt(Arc<str>),
    /// The state machine reported that its state is corrupt, and the state was not repaired.
    #[error("the state is corrupt: {0}; {CORRUPTION_HINT}")]
    CorruptState(Arc<str>),
    /// The replica failed to start after it had contacted its peers, or after a repair.
    #[error("the replica failed to start: {error}")]
    StartFailed {
        /// The message of the `StartError`.
        error: Arc<str>,
        /// See [`FatalError::is_invalid_data`].
        is_invalid_data: bool,
    },
    /// The state machine reported an error.
    #[error("the state machine failed: {0}")]
    Machine(Arc<str>),
    /// The replica's state has diverged, and `stop_on_divergence` is set. It is not repaired
    /// automatically, because that would hide a bug in `apply`.
    #[error(
        "the state diverged from the majority or the leader at index {index}; possible causes: a \
         non-deterministic state machine, an incomplete snapshot, binaries that apply a command or \
         compute the digest differently, members restored from different points in time, or faulty \
         memory; {REJOIN_HINT}"
    )]
    Diverged {
        /// The index at which the states were compared.
        index: u64,
    },
    /// The state machine panicked while applying a command or handling its timer. The entry stays
    /// in the log, and is applied again after a restart.
    #[error(
        "the state machine panicked at entry {index}: {text}; restart with a corrected binary, or \
         restore the cluster to a point before that entry; to print the entry, run \
         `littleraft-admin log --data-dir DIR --from {index} --to {index}`"
    )]
    Command {
        /// The index of the entry that was being applied.
        index: u64,
        /// The panic message.
        text: Arc<str>,
    },
    /// One of the replica's threads panicked.
    #[error("panicked: {0}")]
    Panic(Arc<str>),
    /// The state of a durable state machine belongs to a different cluster than this replica.
    #[error(
        "the state machine's files belong to a different cluster; restore the log that belongs to \
         them; otherwise, {REJOIN_HINT}"
    )]
    ForeignState,
    /// A durable state machine contains data that the cluster's log does not account for.
    #[error(
        "the state machine contains data from outside the cluster; to import it, call \
         `Builder::import` on the initial member with the lowest id, while no member belongs to a \
         cluster; start this replica with an empty state only if another member imports the data, \
         or the cluster already has it"
    )]
    ExistingState,
    /// The log or the snapshots cannot be opened or used.
    #[error("{0}{hint}", hint = hint(.0))]
    Open(StorageError),
    /// The state machine could not be restored.
    #[error("the state machine could not be restored: {0}")]
    Restore(Arc<str>),
    /// The state of a durable state machine, or the snapshot that precedes the first log entry, is
    /// missing or corrupt, and was not repaired.
    #[error("{0}; {CORRUPTION_HINT}")]
    UnusableState(Arc<str>),
    /// An earlier run stopped because the state had diverged or the cluster was a duplicate, and
    /// no operator has intervened since.
    #[error("{reason}; to start it anyway, delete {}", marker.display())]
    Blocked {
        /// The reason why the earlier run stopped.
        reason: Box<FatalCause>,
        /// The file that records the reason.
        marker: PathBuf,
    },
    /// The data directory used to be a mounted volume, and is not mounted now.
    #[error(
        "{} used to be a mounted volume, but is not mounted now; mount it and restart, or delete \
         {} if the volume is permanently lost",
        dir.display(), member_file.display()
    )]
    NotMounted {
        /// The data directory.
        dir: PathBuf,
        /// The member file next to it.
        member_file: PathBuf,
    },
}

impl FatalCause {
    /// Returns the cause for data that has a valid checksum but cannot be decoded.
    pub(crate) fn unknown_format(kind: &str, position: LogId, cause: impl Display) -> Self {
        let text = format!(
            "the {kind} at {position} has a valid checksum, but a format that this binary cannot \
             read ({cause}); use the binary that wrote it"
        );
        Self::UnknownFormat(text.into())
    }

    /// Returns the cause for an error of the state machine at startup.
    pub(crate) fn restore(error: impl Display) -> Self {
        Self::Restore(error.to_string().into())
    }
}

fn hint(error: &StorageError) -> String {
    match error {
        StorageError::Corrupt(_) => format!("; {CORRUPTION_HINT}"),
        _ => String::new(),
    }
}
