//! Keeps the past of a Little Raft group in an object store, and brings back any moment of it. It works for every state machine: a snapshot
//! and the entries after it are all there is, and each entry has its time.
//!
//! - [`Archive::write`] archives a running group.
//! - [`Archive::replay`] brings a new state machine to a [`Moment`], and [`Past::restore`] begins a new group there.
//! - [`Archive::contents`] says which moments there are.
//!
//! `library/examples/archive.rs` is a whole program.
//!
//! All functions block. The crate has a runtime of its own for the store, so a program needs none.
//!
//! To read the source, begin with `FORMAT.md`. Then `write/writer.rs` adds to an archive, and `read/replay.rs` goes back to a moment.

#[cfg(feature = "clap")]
pub mod args;
mod bucket;
mod catalog;
mod clock;
mod error;
mod history;
mod http;
mod names;
mod read;
mod request;
mod seal;
mod segment;
mod snapshot;
#[cfg(test)]
mod tests;
pub mod time;
mod url;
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
pub use crate::history::Branch;
pub use crate::names::HistoryId;
use crate::names::SnapshotName;
pub use crate::read::{Contents, Moment, Overview, Past, Span};
use crate::request::Timeouts;
pub use crate::seal::Key;
#[cfg(feature = "clap")]
pub use crate::work_dir::WorkDir;
pub use crate::write::{Archiver, Settings, Status};

/// A place in an object store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Archive {
    bucket: Bucket,
    /// The only history in which moments are looked for.
    only: Option<HistoryId>,
    /// The only cluster in whose past moments are looked for.
    cluster: Option<u64>,
    /// Only the snapshots before this one are used.
    before: Option<SnapshotName>,
    /// The time from which the newest moment is replayed.
    since: Option<SystemTime>,
    /// The wall clock, which tests replace.
    wall: fn() -> SystemTime,
}

impl Archive {
    /// Names an archive: `s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix`, or a directory. This doesn't ask the store yet.
    ///
    /// Credentials and the endpoint come from the usual variables, such as `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`, `AWS_REGION` and
    /// `AWS_ENDPOINT_URL`.
    ///
    /// # Errors
    /// If the URL or a variable can't be used.
    pub fn open(url: &str) -> Result<Self, ArchiveError> {
        let (store, directory) = url::store(url)?;
        let mut bucket = Bucket::new(store, url, directory.clone())?;
        if directory.is_none() {
            bucket.timeouts = Timeouts::HTTP;
        }
        Ok(Self::whole(bucket))
    }

    /// Uses the whole of a store of your own. It must be able to create an object only if there is none of that name.
    ///
    /// # Errors
    /// If no thread can be started.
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

    /// Encrypts all objects with this key. An archive has one key for ever, or none.
    pub fn with_key(mut self, key: Key) -> Self {
        self.bucket.key = Some(key);
        self
    }

    /// Looks for moments in this history only. That is required if more than one could be meant.
    pub fn in_history(mut self, id: HistoryId) -> Self {
        self.only = Some(id);
        self
    }

    /// Looks for moments in the past of this cluster only. For a time before it was restored, that is the past of its origin.
    pub fn of_cluster(mut self, id: u64) -> Self {
        self.cluster = Some(id);
        self
    }

    /// Replays the [newest](Moment::Newest) moment from a snapshot before this time, or from the first one since the last gap. So a machine can look
    /// at all commands since then.
    pub fn since(mut self, time: SystemTime) -> Self {
        self.since = Some(time);
        self
    }

    /// Replays from a snapshot before the one that has led to `past`, in the same history. That helps if the machine finds its state
    /// damaged after a replay.
    pub fn before_snapshot_of<M>(mut self, past: &Past<M>) -> Self {
        self.before = Some(past.snapshot);
        self.in_history(past.history)
    }
}
