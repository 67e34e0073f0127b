//! Self-healing: a member that has lost data rejoins its cluster empty.
//!
//! There is one repair for a corrupt log, snapshot or state:
//!
//! 1. The engine stops, and the member requests its own demotion to learner from any member that
//!    it can find (`search.rs`). Without a majority of the others, it keeps its data and retries.
//! 2. Once the demotion is committed, the member moves its state and its log aside
//!    (`quarantine.rs`).
//! 3. It starts empty, like a member whose disk was wiped, and the leader re-admits it
//!    (`core/src/eligibility/readmission.rs`). The member file shows that it is not a new member,
//!    so it never bootstraps a cluster without the others (`member_file.rs`).
//! 4. When it has regained its role, it deletes the old data (`writer.rs`). Only a disk without
//!    room for two copies deletes it earlier.
//!
//! The [`Node`](crate::Node) takes these steps, both at startup and when a running replica finds
//! corruption. If only old data is unreadable, the replica keeps serving until the others form a
//! majority (`peers.rs`).
//!
//! The only local remedy is to drop a corrupt log prefix that the state covers (`local.rs`). A
//! diverged state is never repaired, because that would hide a bug in `apply`.

mod error;
mod local;
mod member_file;
mod options;
mod peers;
mod quarantine;
mod search;
mod writer;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use littleraft_core::ReplicaId;
use littleraft_engine::error::StartError;
use littleraft_wal::{Disk, RealDisk};

pub use self::error::RepairError;
pub use self::member_file::MemberFile;
pub use self::options::RepairOptions;
pub use self::peers::{Peers, others_form_majority};
pub use self::writer::MemberFileWriter;

/// The subdirectory of the log directory that holds the old data until a repair completes.
const CORRUPT_DATA: &str = "corrupt";
/// A file in the log directory, which records a member of the cluster that this one duplicates.
const DUPLICATE: &str = "duplicate";
/// A file in the log directory, which records the index at which the state has diverged.
const DIVERGED: &str = "diverged";

/// The paths and settings for repairing a member.
#[derive(Clone)]
pub struct Repairer {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The directory that contains all data of the member.
    pub dir: PathBuf,
    /// The only member whose data may be repaired, in case the wrong volume is mounted.
    pub replica: Option<ReplicaId>,
    /// The directory of the log, which is `dir` or a subdirectory of it.
    pub log_dir: PathBuf,
    /// The files and directories of a durable state machine, which a repair moves aside.
    pub state: Vec<PathBuf>,
    /// The configured addresses of other members.
    pub addresses: Vec<String>,
    /// The limits.
    pub options: RepairOptions,
    /// Whether the member waits for all initial members even without the outer member file.
    pub waits_for_all: bool,
}

impl Repairer {
    /// Creates the default settings for a member whose data is in `dir`. The member file is
    /// `DIR.member`, next to that directory.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self::on(Arc::new(RealDisk), dir)
    }

    /// Creates the settings like [`new`](Self::new), on the given disk.
    pub fn on(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>) -> Self {
        let dir = dir.into();
        Self {
            disk,
            log_dir: dir.clone(),
            dir,
            replica: None,
            state: Vec::new(),
            addresses: Vec::new(),
            options: RepairOptions::default(),
            waits_for_all: false,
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
            return Err(StartError::Diverged { index, marker });
        }
        let Some((peer, marker)) = self.read_marker(DUPLICATE) else {
            return Ok(());
        };
        Err(StartError::ClusterConflict {
            peer: ReplicaId(peer),
            marker,
        })
    }

    /// Returns the number in a marker file, which is only used in messages, and the file's path.
    fn read_marker(&self, name: &str) -> Option<(u64, PathBuf)> {
        let path = self.log_dir.join(name);
        self.disk.device(&path)?;
        let text = self.disk.read_file(&path, 20).unwrap_or_default();
        Some((String::from_utf8_lossy(&text).parse().unwrap_or(0), path))
    }

    fn write_marker(&self, name: &str, number: u64) -> io::Result<()> {
        let path = self.log_dir.join(name);
        self.disk.replace_file(&path, number.to_string().as_bytes())
    }
}
