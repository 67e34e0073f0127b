//! The error type for quorum-loss recovery and restore.

use std::path::PathBuf;

use littleraft::error::StartError;
use littleraft::internal::StorageError;
use littleraft_core::{LogId, ReplicaId};
use thiserror::Error;

/// An error returned by an inspection, a quorum-loss recovery or a restore.
///
/// Nothing was changed, unless the storage failed partway through. In that case, repeat the call to
/// resume.
#[derive(Clone, Debug, Error)]
#[error(transparent)]
pub struct Error(Box<Cause>);

impl Error {
    /// Returns whether data in the directory or the backup is missing or corrupt.
    pub fn is_corrupt(&self) -> bool {
        matches!(*self.0, Cause::Corrupt(_))
    }

    /// Returns the exact cause, for our own tests.
    #[doc(hidden)]
    pub fn offline_cause(&self) -> &Cause {
        &self.0
    }
}

/// The cause of an [`Error`](struct@Error).
#[derive(Clone, Debug, Error)]
pub enum Cause {
    /// The directory contains no replica data.
    #[error(
        "{} contains no replica data; specify the data directory of a replica that has log \
         entries, or import a state without a log into a new cluster",
        dir.display()
    )]
    NoReplica {
        /// The directory that was searched.
        dir: PathBuf,
    },
    /// The replica is not a member according to the latest membership in its own log.
    #[error(
        "replica {replica} in {} is not a member according to its own log; recover from a replica \
         that is a member",
        dir.display()
    )]
    NotAMember {
        /// The id of the replica.
        replica: ReplicaId,
        /// Its data directory.
        dir: PathBuf,
    },
    /// The replica is a witness, which has no state.
    #[error(
        "replica {replica} in {} is a witness and has no state to recover from; use a full replica",
        dir.display()
    )]
    Witness {
        /// The id of the replica.
        replica: ReplicaId,
        /// Its data directory.
        dir: PathBuf,
    },
    /// The replica is the only voter, so it cannot have lost its quorum.
    #[error(
        "replica {replica} in {} is already the only voter; there is nothing to recover, so start \
         it normally",
        dir.display()
    )]
    Alone {
        /// The id of the replica.
        replica: ReplicaId,
        /// Its data directory.
        dir: PathBuf,
    },
    /// The log has been compacted, and the state that precedes it is missing or corrupt.
    #[error(
        "the log begins after {begins_at}, but the replica has no intact snapshot of that state; \
         recover another replica, restore a backup, or specify its durable state machine"
    )]
    NoSnapshot {
        /// The position after which the log begins.
        begins_at: LogId,
    },
    /// The replica would refuse to start, for example because its state has diverged.
    #[error("the replica could not start after a recovery: {0}")]
    Blocked(StartError),
    /// The position of the state machine does not match the log.
    #[error(
        "the state machine is at {machine_at}, which does not match this replica's log (after \
         {begins_at}, up to {last}); recover another replica, or restore a backup"
    )]
    StateMachineMismatch {
        /// The last position that the state machine has applied.
        machine_at: LogId,
        /// The position after which the log begins.
        begins_at: LogId,
        /// The position of the log's last entry.
        last: LogId,
    },
    /// The state machine has stored commands that the log does not contain.
    #[error(
        "the state machine has applied index {applied}, but the log ends at {last}; import the \
         state into a new cluster instead"
    )]
    StateMachineAhead {
        /// The last index that the state machine has stored.
        applied: u64,
        /// The position of the log's last entry.
        last: LogId,
    },
    /// The target directory of a restore already exists.
    #[error("{} already exists; specify a new directory", dir.display())]
    Exists {
        /// The directory.
        dir: PathBuf,
    },
    /// The backup can only be restored with the stager of its state machine.
    #[error(
        "the state machine of this backup has a stager; restore it with the application's own \
         binary"
    )]
    NeedsStager,
    /// The system clock cannot supply a term above those of the old cluster.
    #[error("the system clock is before 2026; set it, because it determines the first term")]
    UnsetClock,
    /// Synced data in the directory is missing or corrupt.
    #[error("{0}")]
    Corrupt(String),
    /// The directory is locked by another process or was written by a newer version, or an I/O
    /// error occurred.
    #[error(transparent)]
    Storage(StorageError),
}

#[doc(hidden)]
impl From<Cause> for Error {
    fn from(cause: Cause) -> Self {
        Self(Box::new(cause))
    }
}

#[doc(hidden)]
impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        Cause::Storage(error).into()
    }
}

#[doc(hidden)]
impl From<littleraft_wal::Error> for Error {
    fn from(error: littleraft_wal::Error) -> Self {
        match error {
            littleraft_wal::Error::Corrupt(_) | littleraft_wal::Error::CorruptSnapshot { .. } => {
                Cause::Corrupt(error.to_string()).into()
            }
            other => StorageError::fatal(other).into(),
        }
    }
}
