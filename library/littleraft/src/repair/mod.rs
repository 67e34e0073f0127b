//! The files of a repair: the old data, and the member file.
//!
//! A replica with a corrupt log, snapshot or state joins its cluster again with a new directory id.
//! Only once a leader has committed that does it move its data aside (`quarantine.rs`), because
//! such a leader has all committed entries. It deletes the old data when it has regained its role
//! (`writer.rs`), or earlier if the disk has no room for two copies. The member file supplies the
//! cluster and the addresses that the corrupt log cannot (`member_file.rs`).
//!
//! The only local remedy is to drop a corrupt log prefix that the state covers (`local.rs`). A
//! diverged state is never repaired, because that would hide a bug in `apply`.

mod error;
mod layout;
mod local;
mod member_file;
mod quarantine;
mod writer;

use std::path::PathBuf;
use std::sync::Arc;

use littleraft_wal::{Disk, RealDisk};

pub use self::error::RepairError;
pub use self::member_file::MemberFile;
pub use self::writer::MemberFileWriter;

/// The subdirectory of the data directory that holds the old data until a repair completes.
const CORRUPT_DATA: &str = "corrupt";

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
        Self {
            disk,
            dir: dir.into(),
            state: None,
            repairs_per_day: u32::MAX,
        }
    }
}
