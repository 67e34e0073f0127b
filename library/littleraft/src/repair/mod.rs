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

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use littleraft_engine::error::{StartError, StopReason};
use littleraft_wal::{Disk, RealDisk};

pub use self::error::RepairError;
pub use self::member_file::MemberFile;
pub use self::writer::MemberFileWriter;

/// The subdirectory of the data directory that holds the old data until a repair completes.
const CORRUPT_DATA: &str = "corrupt";
/// A file in the data directory, which records a member of the cluster that this one duplicates.
const DUPLICATE: &str = "duplicate";
/// A file in the data directory, which records the index at which the state has diverged.
const DIVERGED: &str = "diverged";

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

    /// Checks that an engine may start. Call this before the state machine creates its files.
    ///
    /// # Errors
    /// Fails if the volume is not mounted, or if the state was found to have diverged or to
    /// belong to a duplicate cluster. Such a state must not be served to clients or sent to others.
    pub fn check_directory(&self) -> Result<(), StartError> {
        self.member_file()?;
        if let Some((index, marker)) = self.read_marker(DIVERGED) {
            let reason = StopReason::Diverged { index };
            return Err(StartError::Blocked { reason, marker });
        }
        let Some((peer, marker)) = self.read_marker(DUPLICATE) else {
            return Ok(());
        };
        let reason = StopReason::ClusterConflict { peer: peer.into() };
        Err(StartError::Blocked { reason, marker })
    }

    /// Returns the number in a marker file, which is only used in messages, and the file's path.
    fn read_marker(&self, name: &str) -> Option<(u64, PathBuf)> {
        let path = self.dir.join(name);
        self.disk.device(&path)?;
        let text = self.disk.read_file(&path, 20).unwrap_or_default();
        Some((String::from_utf8_lossy(&text).parse().unwrap_or(0), path))
    }

    fn write_marker(&self, name: &str, number: u64) -> io::Result<()> {
        let path = self.dir.join(name);
        self.disk.replace_file(&path, number.to_string().as_bytes())
    }
}
