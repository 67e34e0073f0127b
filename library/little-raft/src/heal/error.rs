//! The reasons why a member doesn't heal.

use std::io;
use std::path::PathBuf;

use little_raft_engine::error::{StartError, StorageError};
use thiserror::Error;

/// Why a member has not healed. No data was moved, unless the disk failed on the way.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum HealError {
    /// No other member is known that could have the data.
    #[error("no other member is known that has the data")]
    Alone,
    /// The limit of repairs is reached.
    #[error("it was repaired {0} times within a day already; check its disk and memory")]
    TooOften(u32),
    /// The others have lost entries that this replica has.
    #[error("it may have the only complete copy of the data")]
    LastCopy,
    /// Too few members run the same version.
    #[error(
        "no majority of the members runs version {0:?}, and another version may compute another state"
    )]
    OtherVersion(String),
    /// The group has not committed that it goes on without this member's data.
    #[error("its group has not agreed to go on without its data: {0}")]
    NotRenewed(String),
    /// No other member has given a state from which this member's log continues.
    #[error("no other member gives it the state: {0}")]
    NoState(String),
    /// The data directory can't be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The member file cannot be used.
    #[error(transparent)]
    MemberFile(#[from] StartError),
    /// The replica was asked to stop.
    #[error("the repair was interrupted")]
    Interrupted,
    /// A file can't be moved aside.
    #[error("{} can't be moved aside: {source}", path.display())]
    NotMoved {
        /// The file or folder.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}
