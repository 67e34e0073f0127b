//! Self-healing: a member that has lost data restores it from the other members.
//!
//! - An **empty** member requests re-admission from the leader (`core/src/standing/renewal.rs`).
//!   The member file next to its data directory shows that it is not a new member, so it never
//!   bootstraps a cluster without the others (`heal/mark.rs`).
//! - A member with **a corrupt log** requests that the cluster stop counting on its data. Once that
//!   is committed, it moves the data aside and starts empty (`heal/repair.rs`).
//! - A member with **a corrupt state or snapshot** keeps its log and its vote. It fetches a
//!   snapshot from any other member, which does not require a majority (`heal/fetch.rs`).
//!
//! `builder/supervisor.rs` runs these repairs, both at startup and when a running replica detects
//! corruption. `runtime/scrub.rs` scans for corruption once a week.

mod damage;
#[cfg(feature = "wal")]
pub(crate) mod error;
#[cfg(feature = "wal")]
mod fetch;
mod interrupt;
pub(crate) mod keeper;
pub(crate) mod mark;
#[cfg(feature = "wal")]
mod peers;
#[cfg(feature = "wal")]
mod repair;

use std::path::{Path, PathBuf};
use std::time::Duration;

#[cfg(feature = "net")]
use little_raft_net::Tls;

use little_raft_engine::event::Repair;

pub use self::damage::Damage;
pub(crate) use self::interrupt::Interrupt;
use crate::options::HealingOptions;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The paths and settings for repairing a member.
#[derive(Clone, Debug)]
#[must_use]
pub struct Healing {
    dir: PathBuf,
    pub(crate) log_dir: PathBuf,
    state: Vec<PathBuf>,
    pub(crate) options: HealingOptions,
    pub(crate) interrupt: Interrupt,
    pub(crate) version: String,
    #[cfg(feature = "net")]
    pub(crate) tls: Option<Tls>,
    /// The transport for requests to the other members. If it is `None`, they are dialed over TCP.
    pub(crate) cluster: Option<std::sync::Arc<dyn crate::transport::Cluster>>,
}

impl Healing {
    /// Creates the default settings for a member whose data is in `dir`. The member file is
    /// `DIR.member`, next to that directory.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        let dir = dir.into();
        Self {
            log_dir: dir.clone(),
            dir,
            state: Vec::new(),
            options: HealingOptions::default(),
            interrupt: Interrupt::default(),
            version: String::new(),
            #[cfg(feature = "net")]
            tls: None,
            cluster: None,
        }
    }

    /// Sets the replica's [`data_dir`](crate::Builder::data_dir), if it is a subdirectory of the
    /// member's directory.
    pub fn log_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.log_dir = dir.into();
        self
    }

    /// Adds a file or directory of a durable state machine, which is moved aside if the state is
    /// corrupt. It must be on the same file system as the log.
    pub fn state(mut self, path: impl Into<PathBuf>) -> Self {
        self.state.push(path.into());
        self
    }

    /// Sets the limits.
    pub fn options(mut self, options: HealingOptions) -> Self {
        self.options = options;
        self
    }

    /// Sets the version of the state machine, which is empty by default. A diverged state is
    /// discarded only if a majority runs the same version.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.version = version.into();
        self
    }

    /// Returns the identity in the member file, if there is one and its cluster had other members.
    ///
    /// # Errors
    /// Returns an error if the directory used to be a mounted volume and no longer is. Call this
    /// before the state machine creates files there.
    #[cfg(feature = "internals")]
    pub fn former_member(
        &self,
    ) -> Result<Option<little_raft_core::Identity>, little_raft_engine::error::StartError> {
        Ok(self.former_mark()?.map(|mark| mark.identity))
    }
}

/// Without the built-in storage, a stopped member cannot contact the others.
#[cfg(not(feature = "wal"))]
impl Healing {
    pub(crate) fn is_group_up(&self, _: &mark::Mark) -> bool {
        false
    }

    pub(crate) fn can_be_spared(&self, _: &mark::Mark) -> bool {
        false
    }
}

/// Evicts a file from the page cache, so that later reads come from the disk. Does nothing if the
/// file cannot be opened, or on systems other than Linux.
pub fn drop_from_page_cache(path: &Path) {
    #[cfg(target_os = "linux")]
    if let Ok(file) = std::fs::File::open(path) {
        // A failure only delays the detection of corruption.
        let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = path;
}
