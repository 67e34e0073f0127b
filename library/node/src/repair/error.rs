//! The reasons why an attempt at a repair did not complete.

use std::io;
use std::path::PathBuf;

use littleraft_engine::error::{StartError, StorageError};
use thiserror::Error;

/// The reason why a repair did not complete. All variants except `Waiting` are permanent. No data
/// was moved, unless the disk failed during the move.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RepairError {
    /// A later attempt may succeed.
    #[error("waiting for peers: {0}")]
    Waiting(String),
    /// The member file is missing, lists no peers or describes another cluster.
    #[error("no other member is known that has the data")]
    Alone,
    /// The committed membership no longer includes this member.
    #[error("it was removed from the cluster")]
    Removed,
    /// The daily limit of repairs has been reached.
    #[error("it was repaired {0} times within a day already; check its disk and memory")]
    TooOften(u32),
    /// The other members have lost entries that this member has.
    #[error("it may have the only complete copy of the data")]
    LastCopy,
    /// The cluster does not recognize this data directory, or the transport cannot send requests.
    #[error("its request was rejected: {0}")]
    Rejected(String),
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The member file cannot be used.
    #[error(transparent)]
    MemberFile(#[from] StartError),
    /// A file cannot be moved aside.
    #[error("{} can't be moved aside: {source}", path.display())]
    NotMoved {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}
