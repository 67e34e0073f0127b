//! Continuous archiving and point-in-time recovery for Little Raft.
//!
//! The leader uploads snapshots and log entries to an object store. Every entry has a timestamp, so
//! replaying the entries after a snapshot reconstructs the state at any point in time. This works
//! for any state machine.
//!
//! - [`Archive::write`] archives a running cluster.
//! - [`Archive::replay`] replays a new state machine up to a [`RecoveryTarget`], and
//!   [`PastState::restore`] creates a new cluster from the result.
//! - [`Archive::contents`] lists the time ranges that can be restored, and [`Archive::verify`]
//!   checks that their objects are intact.
//! - [`Archive::restore_if_empty`] restores a cluster at startup if it has lost all of its disks.
//!
//! Each cluster writes its own *timeline*, and a restored cluster starts a new one. See
//! `library/examples/archive.rs` for a complete program.
//!
//! All functions are blocking. The crate uses an internal async runtime for the object store, so
//! the application does not need one.
//!
//! To read the source, start with `FORMAT.md`, followed by `write/writer.rs` for archiving and
//! `read/replay.rs` for recovery.

#[cfg(feature = "clap")]
pub mod args;
mod bucket;
mod catalog;
mod chain;
mod clock;
mod empty_start;
mod error;
mod http;
mod names;
mod platform;
mod read;
mod request;
mod seal;
mod segment;
mod snapshot;
#[cfg(test)]
mod tests;
pub mod time;
mod timeline;
mod url;
mod verify;
#[cfg(feature = "clap")]
mod work_dir;
mod write;

use std::sync::Arc;
use std::time::SystemTime;

pub use object_store;
use object_store::ObjectStore;

use crate::bucket::Bucket;
pub use crate::clock::WallClock;
pub use crate::error::ArchiveError;
use crate::names::SnapshotName;
pub use crate::names::TimelineId;
pub use crate::read::{Contents, PastState, RecoveryTarget, Span, TimelineSummary};
use crate::request::Timeouts;
pub use crate::seal::Key;
pub use crate::timeline::Branch;
#[cfg(feature = "clap")]
pub use crate::work_dir::WorkDir;
pub use crate::write::{Archiver, Settings, Status};

/// A handle to an archive in an object store. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Archive {
    bucket: Bucket,
    /// The timeline to which lookups are restricted.
    only: Option<TimelineId>,
    /// If set, lookups only consider the timelines of this cluster.
    cluster: Option<u64>,
    /// An exclusive upper bound on the snapshots that a replay may use.
    before: Option<SnapshotName>,
    /// The time from which a replay to the newest state starts.
    since: Option<SystemTime>,
    /// The wall clock, which tests replace.
    wall: fn() -> SystemTime,
}

impl Archive {
    /// Opens the archive at `url`, which is `s3://bucket/prefix`, `gs://bucket/prefix`,
    /// `az://container/prefix` or a directory. This does not contact the store.
    ///
    /// Credentials and the endpoint are read from the standard environment variables, such as
    /// `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`, `AWS_REGION` and `AWS_ENDPOINT_URL`.
    ///
    /// # Errors
    /// Returns an error if the URL or an environment variable is invalid.
    pub fn open(url: &str) -> Result<Self, ArchiveError> {
        let (store, directory) = url::store(url)?;
        let mut bucket = Bucket::new(store, url, directory.clone())?;
        if directory.is_none() {
            bucket.timeouts = Timeouts::HTTP;
        }
        Ok(Self::whole(bucket))
    }

    /// Opens an archive at the root of a custom object store, which must support conditional writes
    /// (create if absent).
    ///
    /// # Errors
    /// Returns an error if a thread cannot be spawned.
    pub fn in_store(store: Arc<dyn ObjectStore>) -> Result<Self, ArchiveError> {
        let name = store.to_string();
        Bucket::new(store, &name, None).map(Self::whole)
    }

    fn whole(bucket: Bucket) -> Self {
        Self {
            bucket,
            only: None,
            cluster: None,
            before: None,
            since: None,
            wall: SystemTime::now,
        }
    }

    /// Encrypts all objects with `key`. Encryption cannot be enabled or disabled for an existing
    /// archive, and its key cannot be changed.
    pub fn with_key(mut self, key: Key) -> Self {
        self.bucket.key = Some(key);
        self
    }

    /// Restricts lookups to one timeline. This is required if more than one timeline matches a
    /// recovery target.
    pub fn in_timeline(mut self, id: TimelineId) -> Self {
        self.only = Some(id);
        self
    }

    /// Restricts lookups to the timelines of one cluster. If that cluster was created by a restore
    /// and the target is earlier than the restore, the timelines of the source cluster are used
    /// instead.
    pub fn of_cluster(mut self, id: u64) -> Self {
        self.cluster = Some(id);
        self
    }

    /// Makes a replay to the [newest](RecoveryTarget::Newest) state start from a snapshot taken
    /// before `time`. If the archive has a gap after that snapshot, the replay starts from the
    /// first snapshot after the last gap instead. The state machine observes all commands after the
    /// chosen snapshot.
    pub fn since(mut self, time: SystemTime) -> Self {
        self.since = Some(time);
        self
    }

    /// Restricts replays to the timeline of `past`, and to snapshots older than the snapshot from
    /// which `past` was replayed. Use this if the state turns out to be corrupt after a replay.
    pub fn before_snapshot_of<M>(mut self, past: &PastState<M>) -> Self {
        self.before = Some(past.snapshot);
        self.in_timeline(past.timeline)
    }
}
