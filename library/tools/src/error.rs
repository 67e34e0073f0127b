//! The error of quorum-loss recovery and of a restore.

use std::path::PathBuf;

use little_raft::error::StorageError;
use little_raft_core::{Position, ReplicaId};
use thiserror::Error;

/// Why a group was not recovered or restored, or its survivor not looked at. Nothing was changed, unless the storage failed
/// on the way: then calling it again goes on.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The directory holds no replica.
    #[error("{} holds no replica; name the data directory of one that has run", dir.display())]
    NoReplica {
        /// The directory that was searched.
        dir: PathBuf,
    },
    /// It is no member of its group, as far as it knows.
    #[error(
        "replica {replica} in {} is no member of its group, or has not heard of it yet; recover one that is",
        dir.display()
    )]
    NotAMember {
        /// The replica.
        replica: ReplicaId,
        /// Its data directory.
        dir: PathBuf,
    },
    /// It has no state.
    #[error(
        "replica {replica} in {} is a witness, without a state that a group could go on from; recover a full replica",
        dir.display()
    )]
    Witness {
        /// The replica.
        replica: ReplicaId,
        /// Its data directory.
        dir: PathBuf,
    },
    /// It has no majority to lose.
    #[error(
        "replica {replica} in {} is the only voter of its group already; there is nothing to recover, start it",
        dir.display()
    )]
    Alone {
        /// The replica.
        replica: ReplicaId,
        /// Its data directory.
        dir: PathBuf,
    },
    /// The state machine is where the log can't go on from.
    #[error(
        "the state machine is at {machine_at}, from where this replica's log, which begins after {begins_at} and ends at \
         {last}, can't go on; recover another replica, or restore a backup"
    )]
    OtherMachine {
        /// The last position that the machine has applied.
        machine_at: Position,
        /// The position after which the log begins.
        begins_at: Position,
        /// The position of the log's last entry.
        last: Position,
    },
    /// A restored group begins with what is restored and nothing else.
    #[error("{} exists already; name a directory that is to be made", dir.display())]
    Exists {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory has lost or altered what was flushed to it.
    #[error("{0}")]
    Damaged(String),
    /// The directory can't be used: another process has it, a newer version wrote it, or the disk refuses.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl From<little_raft_wal::OpenError> for RecoverError {
    fn from(error: little_raft_wal::OpenError) -> Self {
        match error {
            little_raft_wal::OpenError::Damaged(damage) => Self::Damaged(damage.to_string()),
            other => Self::Storage(StorageError::fatal(other)),
        }
    }
}

impl From<little_raft_wal::SnapshotError> for RecoverError {
    fn from(error: little_raft_wal::SnapshotError) -> Self {
        Self::Storage(match error {
            little_raft_wal::SnapshotError::Unusable { .. } => {
                StorageError::Damaged(error.to_string().into())
            }
            other => StorageError::fatal(other),
        })
    }
}
