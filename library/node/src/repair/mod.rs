//! Self-healing: a member that has lost data restores it from the other members.
//!
//! - A member first uses **its own data**. It drops corrupt entries that its state already contains
//!   (`local.rs`), and rebuilds a corrupt state from a complete log.
//! - An **empty** member requests re-admission from the leader
//!   (`core/src/eligibility/readmission.rs`). The member file next to its data directory shows that
//!   it is not a new member, so it never bootstraps a cluster without the others
//!   (`member_file.rs`).
//! - A member with **a corrupt log** requests its own demotion to learner. Once that
//!   is committed, it moves the data aside and starts empty (`quarantine.rs`).
//! - A member with **a corrupt state or snapshot** keeps its log and its vote. It fetches a
//!   snapshot from any other member, which does not require a majority (`fetch.rs`).
//! - A member whose state has **diverged**, according to the digests that all replicas report, is
//!   repaired like one with a corrupt log, provided that a majority runs its version.
//!
//! The [`Node`](crate::Node) runs these repairs, both at startup and when a running replica
//! detects corruption. It first moves a corrupt state aside. If the next start then finds no state
//! that the log can continue from, it fetches one.
//!
//! An attempt (`attempt.rs`) tries each member that it can find (`search.rs`),
//! and never sleeps: if no member can help, the data stays in place and the driver retries. The
//! repair is complete when the member has regained its role, and the old data is then deleted
//! (`writer.rs`). Only a disk without room for two copies deletes it earlier.
//!
//! A running node scans for corruption once a week. What it finds is repaired in place by the
//! engine (`engine/src/scrubber.rs`), without a restart.

mod attempt;
mod error;
mod fetch;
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

use little_raft_core::ReplicaId;
use little_raft_engine::error::StartError;
use little_raft_wal::{Disk, RealDisk};

pub(crate) use self::attempt::{PendingRepair, Work};
pub use self::error::RepairError;
pub use self::member_file::MemberFile;
pub use self::options::RepairOptions;
pub use self::peers::Peers;
pub use self::writer::MemberFileWriter;
use crate::corruption::Corruption;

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
    /// The files and directories of a durable state machine, which are moved aside if the state is
    /// corrupt.
    pub state: Vec<PathBuf>,
    /// The configured addresses of other members.
    pub addresses: Vec<String>,
    /// The limits.
    pub options: RepairOptions,
    /// The version that a majority must run before a diverged state is discarded.
    pub version: String,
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
            version: String::new(),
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
