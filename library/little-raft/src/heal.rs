//! A member that has lost data becomes whole again by itself, from the others.
//!
//! - An **empty** member asks its leader to renew it (`core/src/standing/renewal.rs`). A mark beside its data directory tells that it is no
//!   new member, so it never begins a group without the others (`heal/mark.rs`).
//! - A member that finds **a damaged log** at its start asks the group to go on without its data. Only after the commit does it move that
//!   data aside. It then starts empty (`heal/repair.rs`).
//! - A member that finds **a damaged state or snapshot** keeps its log and its vote. It fetches a snapshot from any other member, and needs no
//!   majority for that (`heal/fetch.rs`).
//!
//! `builder/supervisor.rs` runs these repairs, both at startup and when a running replica finds
//! corruption. `runtime/scrub.rs` scans for it once a week.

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

/// The paths and settings with which a member is repaired.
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
    /// The transport for requests to the other members. Without one, they are dialed over TCP.
    pub(crate) cluster: Option<std::sync::Arc<dyn crate::transport::Cluster>>,
}

impl Healing {
    /// The defaults for a member whose data is in `dir`. Its mark is `DIR.member`, beside that directory.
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

    /// The replica's own [`data_dir`](crate::Builder::data_dir), if it is a folder within the member's directory.
    pub fn log_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.log_dir = dir.into();
        self
    }

    /// Names a file or folder of a durable state machine, on the same file system as the log. It is moved aside if the state is damaged.
    pub fn state(mut self, path: impl Into<PathBuf>) -> Self {
        self.state.push(path.into());
        self
    }

    /// Sets the limits.
    pub fn options(mut self, options: HealingOptions) -> Self {
        self.options = options;
        self
    }

    /// The version of your state machine; default: empty. A state that differs is only given up for that of a majority with the same
    /// version.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.version = version.into();
        self
    }

    /// Returns the member that has lived in this directory by its mark, if its group had others.
    ///
    /// # Errors
    /// If the directory was a mounted volume, and is none now. Call this before your state machine creates files there.
    #[cfg(feature = "internals")]
    pub fn former_member(
        &self,
    ) -> Result<Option<little_raft_core::Identity>, little_raft_engine::error::StartError> {
        Ok(self.former_mark()?.map(|mark| mark.identity))
    }
}

/// Without the built-in storage, a member that doesn't run can't ask the others.
#[cfg(not(feature = "wal"))]
impl Healing {
    pub(crate) fn is_group_up(&self, _: &mark::Mark) -> bool {
        false
    }

    pub(crate) fn can_be_spared(&self, _: &mark::Mark) -> bool {
        false
    }
}

/// Lets the next reads of this file come from the disk, and not from the system's memory. Only Linux can do that. A file that can't be
/// opened stays as it is.
pub fn drop_from_page_cache(path: &Path) {
    #[cfg(target_os = "linux")]
    if let Ok(file) = std::fs::File::open(path) {
        // Without it, damage is found later.
        let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = path;
}
