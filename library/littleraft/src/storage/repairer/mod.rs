//! The file operations of a repair, whose steps `lifecycle/repair.rs` lists.

mod layout;
pub(crate) mod member_file;
mod quarantine;
mod salvage;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use littleraft_wal::{Disk, RealDisk};

use crate::error::{StartError, StorageError};

pub use self::layout::is_mount_point;
pub use self::member_file::MemberFile;

/// The subdirectory of the data directory that holds the old data until a repair completes.
const CORRUPT_DATA: &str = "corrupt";
/// The subdirectory with the files of a durable state machine, unless the application chooses one.
pub(crate) const DEFAULT_STATE_DIR: &str = "state";

/// The paths and settings for repairing a member.
#[derive(Clone)]
pub struct Repairer {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The data directory.
    pub dir: PathBuf,
    /// The directory of a durable state machine, which a repair moves aside.
    pub state: Option<PathBuf>,
    /// The maximum number of repairs within 24 hours.
    pub repairs_per_day: u32,
}

littleraft_core::impl_debug!(Repairer { dir, state });

impl Repairer {
    /// Creates the default settings for a member whose data is in `dir`. The member file is
    /// `DIR.member`, next to that directory.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self::on(Arc::new(RealDisk), dir)
    }

    /// Creates the settings like [`new`](Self::new), on the given disk.
    pub fn on(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>) -> Self {
        Self { disk, dir: dir.into(), state: None, repairs_per_day: u32::MAX }
    }
}

/// The reason why a repair is abandoned. No data was moved, unless the disk failed during the move.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// The member file is missing, lists no peers or describes another cluster.
    #[error("no other member is known that has the data")]
    Alone,
    /// The daily limit of repairs has been reached.
    #[error("it was repaired {0} times within a day already; check its disk and memory")]
    TooOften(u32),
    /// The other members have lost entries that this member has.
    #[error("it may have the only complete copy of the data")]
    LastCopy,
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The member file or the state cannot be used.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A file cannot be moved aside.
    #[error("{} can't be moved aside: {source}", path.display())]
    NotMoved {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}
