//! A blocking interface to the object store. Objects are sealed on upload and verified on download.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, future, stream};
use littleraft::transport::Codec;
use littleraft_tools::preserve_owner;
use littleraft_wal::{Disk, RealDisk};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::{ArchiveError, MISSING, Result};
use crate::request::Timeouts;
use crate::seal::{Key, seal, unseal};
use crate::time::NANOS_PER_MINUTE;

/// The minimum interval between two warnings about retries.
const WARNING_INTERVAL: Duration = Duration::from_secs(20);
/// The maximum number of objects per delete request.
const DELETE_BATCH_MAX: usize = 1_000;
const PART_BYTES: usize = 8 << 20;

/// A request that applies the timeouts itself, because its duration depends on the size of the
/// data.
type Transfer<I, F> = fn(Arc<dyn ObjectStore>, Timeouts, I) -> F;

/// Determines which segments are merged. Times are in nanoseconds, and only tests change them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MergePolicy {
    /// Segments are merged if they start in the same window of this length, which divides an hour.
    pub window: u64,
    /// The minimum time between the end of a merged window and the start of the newest segment.
    pub delay: u64,
}

impl MergePolicy {
    pub const DEFAULT: Self = Self {
        window: 5 * NANOS_PER_MINUTE,
        delay: 2 * NANOS_PER_MINUTE,
    };
}

#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    pub url: Arc<str>,
    pub key: Option<Key>,
    pub runtime: Handle,
    /// Cancels all requests of this value and its clones.
    pub cancel: CancellationToken,
    pub timeouts: Timeouts,
    /// Whether [`create`](Self::create) only pretends to succeed.
    pub is_dry_run: bool,
    pub merge_policy: MergePolicy,
    /// The uncompressed size of each part of a snapshot, except the last.
    pub part_bytes: usize,
    /// Whether a request has succeeded. Earlier failures are not retried, because they suggest a
    /// wrong endpoint, region or bucket.
    has_succeeded: Arc<AtomicBool>,
    warned_at: Arc<Mutex<Option<Instant>>>,
    store: Arc<dyn ObjectStore>,
    directory: Option<PathBuf>,
    /// Shuts down the runtime when the last clone is dropped.
    _running: Arc<DropGuard>,
}

impl Bucket {
    pub fn new(store: Arc<dyn ObjectStore>, url: &str, directory: Option<PathBuf>) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let end = CancellationToken::new();
        let running = end.clone().drop_guard();
        let thread = std::thread::Builder::new().name("archive-store".into());
        thread.spawn(move || {
            runtime.block_on(end.cancelled());
            runtime.shutdown_background();
        })?;
        Ok(Self {
            url: url.into(),
            key: None,
            runtime: handle,
            cancel: CancellationToken::new(),
            timeouts: Timeouts::OTHER,
            is_dry_run: false,
            merge_policy: MergePolicy::DEFAULT,
            part_bytes: PART_BYTES,
            has_succeeded: Arc::default(),
            warned_at: Arc::default(),
            store,
            directory,
            _running: running.into(),
        })
    }

    /// Returns a clone for a background task. The clone can be canceled separately. It does not
    /// retry failed requests, because the task reports each failure and has its own backoff.
    pub fn child(&self) -> Self {
        Self {
            cancel: self.cancel.child_token(),
            timeouts: Timeouts {
                retry: Duration::ZERO,
                ..self.timeouts
            },
            ..self.clone()
        }
    }

    /// Blocks until the future completes or this bucket is canceled.
    pub fn wait<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Result<T> {
        let (sender, receiver) = mpsc::channel();
        let result = self.cancel.clone().run_until_cancelled_owned(future);
        self.runtime
            .spawn(async move { sender.send(result.await).is_ok() });
        let result = receiver.recv().ok().flatten();
        result.ok_or(ArchiveError::Interrupted("the archiver is stopping"))
    }

    /// Writes an object unless it already exists. Returns whether it was written.
    pub fn create(&self, name: &str, content: &impl Codec) -> Result<bool> {
        if self.is_dry_run {
            return Ok(true);
        }
        // `object_store` would create a directory that other users can read.
        self.if_local(|root| RealDisk.create_dir(&root))?;
        self.write(name, &content.to_bytes(), PutMode::Create)
    }

    /// Writes an object unconditionally. No other writer may use the same name.
    pub fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        self.write(name, content, PutMode::Overwrite).map(drop)
    }

    pub fn write(&self, name: &str, content: &[u8], mode: PutMode) -> Result<bool> {
        let object = seal(self.key.as_ref(), name, content)?;
        let input = (Path::from(name), object, mode);
        let is_written =
            self.transfer(input, |store, timeouts, (path, object, mode)| async move {
                let bytes = object.len();
                let upload = store.put_opts(&path, object.into(), mode.into());
                match timeouts.limit(bytes, upload).await {
                    Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                    written => written.map(|_| true),
                }
            })?;
        self.sync_parents(name.into())?;
        Ok(is_written)
    }

    /// Makes the name of an object in a local directory durable. `object_store` does not sync
    /// directories on Windows, or if an interrupted attempt has already created the object.
    fn sync_parents(&self, name: PathBuf) -> Result<()> {
        self.if_local(move |root| {
            let mut parents = name.ancestors().skip(1);
            parents.try_for_each(|parent| match RealDisk.sync_dir(&root.join(parent)) {
                // Another process has deleted the object, along with its empty directory.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                synced => synced,
            })
        })
    }

    /// If the store is a local directory, calls `work` with its path. The wait can be canceled,
    /// because a network file system may hang.
    fn if_local(
        &self,
        work: impl FnOnce(PathBuf) -> io::Result<()> + Send + 'static,
    ) -> Result<()> {
        let Some(root) = self.directory.clone() else {
            return Ok(());
        };
        let result = self.wait(self.runtime.spawn_blocking(|| work(root)))?;
        let result = result.unwrap_or_else(|error| Err(error.into()));
        result.map_err(|error| self.store_error(&error.to_string()))
    }

    /// Like [`create`](Self::create), for a command that an operator may run as root.
    pub fn create_as_owner(&self, name: &str, content: &impl Codec) -> Result<bool> {
        let create = || self.create(name, content);
        match &self.directory {
            Some(root) => preserve_owner(root, create),
            None => create(),
        }
    }

    /// Reads an object, and fails if it is missing.
    pub fn get(&self, name: &str) -> Result<Bytes> {
        self.get_all(&[name.into()])?.remove(0)
    }

    pub fn read<T: Codec>(&self, name: &str) -> Result<T> {
        decode(name, self.get(name)?)
    }

    /// Reads several objects concurrently. If an object is corrupt or missing, only its element of
    /// the result is an error.
    pub fn get_all(&self, names: &[String]) -> Result<Vec<Result<Bytes>>> {
        let paths: Vec<Path> = names.iter().map(|name| name.as_str().into()).collect();
        let objects = self.transfer_all(paths, |store, timeouts, path| async move {
            unless_missing(download(&*store, timeouts, &path).await)
        })?;
        let open = |(name, object): (&String, Option<Vec<u8>>)| match object {
            Some(object) => unseal(self.key.as_ref(), name, &object),
            None => Err(ArchiveError::corrupt(name, MISSING)),
        };
        Ok(names.iter().zip(objects).map(open).collect())
    }

    /// Returns the metadata of an object, if it exists.
    pub fn find(&self, name: &str) -> Result<Option<ObjectMeta>> {
        self.small_request(Path::from(name), |store, path| async move {
            unless_missing(store.head(&path).await)
        })
    }

    /// Lists the objects in a directory, recursively.
    pub fn list(&self, dir: &str) -> Result<Vec<ObjectMeta>> {
        self.transfer(Path::from(dir), |store, timeouts, path| {
            collect(timeouts, store.list(Some(&path)))
        })
    }

    /// Returns the objects in a directory whose names sort after `name`.
    pub fn list_after(&self, dir: &str, name: &str) -> Result<Vec<ObjectMeta>> {
        let paths = (Path::from(dir), Path::from(name));
        self.transfer(paths, |store, timeouts, (dir, name)| {
            collect(timeouts, store.list_with_offset(Some(&dir), &name))
        })
    }

    /// Returns the full names of a directory's subdirectories, in sorted order.
    pub fn dirs(&self, dir: &str) -> Result<Vec<String>> {
        let found = self.small_request(Path::from(dir), |store, path| async move {
            store.list_with_delimiter(Some(&path)).await
        })?;
        let mut dirs: Vec<String> = found.common_prefixes.into_iter().map(Into::into).collect();
        dirs.sort();
        Ok(dirs)
    }

    pub fn delete_dir(&self, dir: &str) -> Result<()> {
        self.delete(
            self.list(dir)?
                .into_iter()
                .map(|object| object.location.into()),
        )
    }

    pub fn delete(&self, names: impl IntoIterator<Item = String>) -> Result<()> {
        let paths: Vec<Path> = names.into_iter().map(Path::from).collect();
        for batch in paths.chunks(DELETE_BATCH_MAX) {
            self.small_request(batch.to_vec(), |store, batch| async move {
                let batch = stream::iter(batch).map(Ok).boxed();
                let deleted = store.delete_stream(batch).map(unless_missing);
                deleted.try_for_each(|_| future::ok(())).await
            })?;
        }
        Ok(())
    }

    /// Runs a request that transfers little data.
    fn small_request<I, T, F>(
        &self,
        input: I,
        request: fn(Arc<dyn ObjectStore>, I) -> F,
    ) -> Result<T>
    where
        I: Clone + Send + Sync + 'static,
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        self.transfer((input, request), |store, timeouts, (input, request)| {
            timeouts.limit(0, request(store, input))
        })
    }

    fn transfer<I, T, F>(&self, input: I, request: Transfer<I, F>) -> Result<T>
    where
        I: Clone + Send + Sync + 'static,
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        Ok(self.transfer_all(vec![input], request)?.remove(0))
    }

    /// Runs one request per input, concurrently. Each request has its own timeout and retries.
    fn transfer_all<I, T, F>(&self, inputs: Vec<I>, request: Transfer<I, F>) -> Result<Vec<T>>
    where
        I: Clone + Send + Sync + 'static,
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let mut timeouts = self.timeouts;
        if !self.has_succeeded.load(Ordering::Relaxed) {
            timeouts.retry = Duration::ZERO;
        }
        let requests = inputs.into_iter().map(|input| {
            let store = self.store.clone();
            let bucket = self.clone();
            timeouts.run(
                move || request(store.clone(), timeouts, input.clone()),
                move |reason| bucket.warn_of_retry(reason),
            )
        });
        let results = self.wait(future::try_join_all(requests))?;
        if results.is_ok() {
            self.has_succeeded.store(true, Ordering::Relaxed);
        }
        results.map_err(|reason| self.store_error(&reason))
    }

    fn warn_of_retry(&self, reason: &str) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            let error = self.store_error(reason);
            let limit = self.timeouts.retry;
            tracing::warn!("retrying for up to {limit:?}: {error}");
        }
    }

    fn store_error(&self, reason: &str) -> ArchiveError {
        let url = self.url.to_string();
        let reason = reason.into();
        ArchiveError::Store { url, reason }
    }
}

pub(crate) fn decode<T: Codec>(name: &str, content: Bytes) -> Result<T> {
    T::from_bytes(content).map_err(|error| ArchiveError::unreadable(name, error))
}

async fn download(
    store: &dyn ObjectStore,
    timeouts: Timeouts,
    path: &Path,
) -> object_store::Result<Vec<u8>> {
    let chunks = timeouts.limit(0, store.get(path)).await?.into_stream();
    Ok(collect(timeouts, chunks).await?.concat())
}

/// Receives a response of any length, with a timeout for each item.
async fn collect<T>(
    timeouts: Timeouts,
    mut stream: impl Stream<Item = object_store::Result<T>> + Unpin,
) -> object_store::Result<Vec<T>> {
    let mut items = Vec::new();
    while let Some(item) = timeouts.limit(0, stream.try_next()).await? {
        items.push(item);
    }
    Ok(items)
}

fn unless_missing<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}
