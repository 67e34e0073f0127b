//! A member that has lost data becomes whole again by itself, from the others.
//!
//! - An **empty** member asks its leader to renew it (`core/src/standing/renewal.rs`). A mark beside its data directory tells that it is no
//!   new member, so it never begins a group without the others (`heal/mark.rs`).
//! - A member that finds **a damaged log** at its start asks the group to go on without its data. Only after the commit does it move that
//!   data aside. It then starts empty (`heal/repair.rs`).
//! - A member that finds **a damaged state or snapshot** keeps its log and its vote. It fetches a snapshot from any other member, and needs no
//!   majority for that (`heal/fetch.rs`).
//! - A member that finds **damage while it runs** stops. It also looks for damage once a week (`runtime/scrub.rs`).
//!
//! The first three need nothing from you. For the last, start the replica again:
//!
//! ```no_run
//! # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # use little_raft::Replica;
//! # let members = [(1, "10.0.0.1:7001"), (2, "10.0.0.2:7001"), (3, "10.0.0.3:7001")];
//! use little_raft::heal::{Damage, Healing};
//!
//! let healing = Healing::new("data");
//! loop {
//!     let builder = Replica::builder(1).members(members).healing(healing.clone());
//!     let replica = builder.start(Counter::default())?;
//!     replica.status_when(|status| status.stopped.is_some()).wait()?;
//!     let Err(reason) = replica.stop().wait() else { break };
//!     healing.repair(&Damage::of(&reason).ok_or(reason)?)?;
//! }
//! # Ok(())
//! # }
//! ```

#[cfg(feature = "wal")]
mod fetch;
pub(crate) mod keeper;
pub(crate) mod mark;
#[cfg(feature = "wal")]
mod peers;
#[cfg(feature = "wal")]
mod repair;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use little_raft_core::Identity;
#[cfg(feature = "net")]
use little_raft_net::Tls;

pub use little_raft_engine::error::HealError;
use little_raft_engine::error::{StartError, StopReason, StorageError};
pub use little_raft_engine::event::Repair;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Where a member keeps its data, and how it heals. A replica has these defaults for its [`data_dir`](crate::Builder::data_dir) unless
/// [`Builder::healing`](crate::Builder::healing) gives others.
#[derive(Clone, Debug)]
#[must_use]
pub struct Healing {
    dir: PathBuf,
    pub(crate) log_dir: PathBuf,
    state: Vec<PathBuf>,
    repairs_per_day: u32,
    pub(crate) scrub_interval: Duration,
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
            repairs_per_day: 3,
            scrub_interval: 7 * DAY,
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

    /// How often data is moved aside within a day; default: 3. Each further repair begins with a longer pause, of less than a minute.
    pub fn repairs_per_day(mut self, count: u32) -> Self {
        self.repairs_per_day = count;
        self
    }

    /// The time between two passes that read the log and the snapshots, at 10 MB a second, to find damage early; default: a week.
    /// `Duration::MAX` for never.
    pub fn scrub_interval(mut self, interval: Duration) -> Self {
        self.scrub_interval = interval;
        self
    }

    /// The version of your state machine; default: empty. A state that differs is only given up for that of a majority with the same
    /// version.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.version = version.into();
        self
    }

    /// The certificates with which the other members are asked; default: those of [`Builder::tls`](crate::Builder::tls) at a start,
    /// and none for [`repair`](Self::repair).
    #[cfg(feature = "net")]
    pub fn tls(mut self, certificates: Tls) -> Self {
        self.tls = Some(certificates);
        self
    }

    /// Returns the member that has lived in this directory by its mark, if its group had others.
    ///
    /// # Errors
    /// If the directory was a mounted volume, and is none now. Call this before your state machine creates files there.
    pub fn former_member(&self) -> Result<Option<Identity>, HealError> {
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

/// The damage that a member has found, with its description.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Damage {
    /// The log is not what was written. A durable state machine keeps its state.
    Log(String),
    /// A snapshot or the files of a durable state machine are not what was written. The member keeps its log and its vote.
    State(String),
    /// The state is not that of a majority. The old data stays after the repair: it shows why they differed.
    Differs(String),
}

impl Damage {
    /// Returns the damage for which a replica has stopped. A panic is none: it would come again.
    pub fn of(reason: &StopReason) -> Option<Self> {
        match reason {
            StopReason::Damaged(text) => Some(Self::Log(text.to_string())),
            StopReason::DamagedSnapshot(text) => Some(Self::State(text.to_string())),
            StopReason::Diverged { .. } => Some(Self::Differs(reason.to_string())),
            _ => None,
        }
    }

    /// Returns the damage for which a replica has not started.
    pub fn of_start(error: &StartError) -> Option<Self> {
        match error {
            StartError::Storage(StorageError::Damaged(_)) => Some(Self::Log(error.to_string())),
            StartError::Damaged(_) | StartError::DamagedState(_) => {
                Some(Self::State(error.to_string()))
            }
            _ => None,
        }
    }
}

/// Shows what was found. The advice for an operator, after a semicolon, is left out.
impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Log(text) | Self::State(text) | Self::Differs(text)) = self;
        f.write_str(text.split_once("; ").map_or(text, |(found, _)| found))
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
