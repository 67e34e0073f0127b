//! The handle to an archive, and its options.

use std::sync::Arc;
use std::time::SystemTime;

use object_store::ObjectStore;

use crate::bucket::Bucket;
use crate::error::ArchiveError;
use crate::names::{SnapshotName, TimelineId};
use crate::request::Timeouts;
use crate::seal::Key;
use crate::url;

/// A handle to an archive in an object store. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Archive {
    pub(crate) bucket: Bucket,
    /// The timeline to which lookups are restricted.
    pub(crate) only: Option<TimelineId>,
    /// An exclusive upper bound on the snapshots that a replay may use.
    pub(crate) before: Option<SnapshotName>,
    /// The time from which a replay to the newest state starts.
    pub(crate) since: Option<SystemTime>,
    /// The wall clock, which tests replace.
    pub(crate) wall: fn() -> SystemTime,
    /// Whether a restore leaves the new timeline unrecorded.
    pub(crate) is_read_only: bool,
}

impl Archive {
    /// Opens the archive at `url`, which is `s3://bucket/prefix`, `gs://bucket/prefix`,
    /// `az://container/prefix` or a directory. This does not contact the store.
    ///
    /// Credentials and the endpoint are read from the standard environment variables, such as
    /// `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`, `AWS_REGION` and `AWS_ENDPOINT_URL`.
    ///
    /// # Errors
    /// Returns an error if the URL or an environment variable is invalid, or if a cloud store has
    /// no [crypto provider](crate).
    pub fn open(url: &str) -> Result<Self, ArchiveError> {
        let (store, directory) = url::store(url)?;
        let mut bucket = Bucket::new(store, url, directory.clone())?;
        if directory.is_none() {
            bucket.timeouts = Timeouts::HTTP;
        }
        Ok(Self::from_bucket(bucket))
    }

    /// Opens an archive at the root of a custom object store, which must support conditional writes
    /// (create if absent).
    ///
    /// # Errors
    /// Returns an error if a thread cannot be spawned.
    pub fn in_store(store: Arc<dyn ObjectStore>) -> Result<Self, ArchiveError> {
        let name = store.to_string();
        Bucket::new(store, &name, None).map(Self::from_bucket)
    }

    fn from_bucket(bucket: Bucket) -> Self {
        Self {
            bucket,
            only: None,
            before: None,
            since: None,
            wall: SystemTime::now,
            is_read_only: false,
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

    /// Makes a replay to the newest state start from a snapshot taken before `time`. If the archive
    /// has a gap after that snapshot, the replay starts from the first snapshot after the last gap
    /// instead. The state machine observes all commands after the chosen snapshot.
    pub fn since(mut self, time: SystemTime) -> Self {
        self.since = Some(time);
        self
    }
}
