//! The reasons why a repair is abandoned.

use std::io;
use std::path::PathBuf;

use littleraft_engine::error::{StartError, StorageError};
use thiserror::Error;

/// The reason why a repair is abandoned. No data was moved, unless the disk failed during the move.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RepairError {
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
