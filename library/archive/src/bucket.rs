//! The object store behind blocking calls. Objects are sealed on their way in, and checked on their way out.

use std::fs::DirBuilder;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use little_raft::Codec;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;

use crate::error::{ArchiveError, Result};
use crate::seal::{Key, seal, unseal};

/// The longest time for one call to the store, with all its retries. The HTTP client gives up earlier; a directory may hang for ever.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The most objects that are deleted by one call.
const DELETED_MAX: usize = 1_000;
/// The most characters of an error of the store. Some stores repeat the whole request.
const REASON_CHARS_MAX: usize = 400;

#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    pub url: Arc<str>,
    pub key: Option<Key>,
    pub runtime: Handle,
    /// Ends all calls of this value and its clones.
    pub cancel: CancellationToken,
    store: Arc<dyn ObjectStore>,
    directory: Option<PathBuf>,
    /// The runtime ends with the last clone.
    _running: Arc<DropGuard>,
}

impl Bucket {
    pub fn new(store: Arc<dyn ObjectStore>, url: &str, directory: Option<PathBuf>) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, end) = (runtime.handle().clone(), CancellationToken::new());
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
            store,
            directory,
            _running: running.into(),
        })
    }

    /// Returns a clone whose calls can be ended by themselves.
    pub fn child(&self) -> Self {
        let cancel = self.cancel.child_token();
        Self {
            cancel,
            ..self.clone()
        }
    }

    /// Waits for a future, unless this is cancelled first.
    pub fn wait<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Result<T> {
        let (answer, answered) = mpsc::channel();
        let ended = self.cancel.clone().run_until_cancelled_owned(future);
        self.runtime
            .spawn(async move { answer.send(ended.await).is_ok() });
        let ended = answered.recv().ok().flatten();
        ended.ok_or(ArchiveError::Interrupted("the archiver stops"))
    }

    /// Writes an object, unless there is one of this name. Returns whether it was written.
    pub fn create(&self, name: &str, content: &impl Codec) -> Result<bool> {
        self.make_directory()?;
        self.write(name, &content.to_bytes(), PutMode::Create)
    }

    /// Writes an object whose name nobody else uses.
    pub fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        self.write(name, content, PutMode::Overwrite).map(drop)
    }

    fn write(&self, name: &str, content: &[u8], mode: PutMode) -> Result<bool> {
        let (object, path) = (seal(self.key.as_ref(), name, content)?, Path::from(name));
        self.call(|store| async move {
            match store.put_opts(&path, object.into(), mode.into()).await {
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                written => written.map(|_| true),
            }
        })
    }

    /// Only its owner may look into a directory that is made here.
    fn make_directory(&self) -> Result<()> {
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        let Some(directory) = self.directory.clone() else {
            return Ok(());
        };
        let make = move || builder.recursive(true).create(directory);
        let made = self.wait(self.runtime.spawn_blocking(make))?;
        let made = made.unwrap_or_else(|error| Err(error.into()));
        made.map_err(|error| self.failed(&error.to_string()))
    }

    /// Reads an object that must be there.
    pub fn get(&self, name: &str) -> Result<Bytes> {
        self.get_all(&[name.into()])?.remove(0)
    }

    pub fn read<T: Codec>(&self, name: &str) -> Result<T> {
        decode(name, self.get(name)?)
    }

    /// Reads several objects at once. An object that is damaged or missing has an error of its own.
    pub fn get_all(&self, names: &[String]) -> Result<Vec<Result<Bytes>>> {
        let paths: Vec<Path> = names.iter().map(|it| it.as_str().into()).collect();
        let objects = self.call(|store| async move {
            let get =
                async |path| unless_missing(async { store.get(path).await?.bytes().await }.await);
            future::try_join_all(paths.iter().map(get)).await
        })?;
        let open = |(name, object): (&String, Option<Bytes>)| match object {
            Some(object) => unseal(self.key.as_ref(), name, &object),
            None => Err(ArchiveError::damaged(name, "is missing")),
        };
        Ok(names.iter().zip(objects).map(open).collect())
    }

    /// Describes an object, if it is there.
    pub fn find(&self, name: &str) -> Result<Option<ObjectMeta>> {
        let path = Path::from(name);
        self.call(|store| async move { unless_missing(store.head(&path).await) })
    }

    /// Returns the objects in a folder, and in the folders below it.
    pub fn list(&self, folder: &str) -> Result<Vec<ObjectMeta>> {
        Ok(self.list_all(&[folder.into()])?.remove(0))
    }

    /// Does the same for several folders at once.
    pub fn list_all(&self, folders: &[String]) -> Result<Vec<Vec<ObjectMeta>>> {
        let paths: Vec<Path> = folders.iter().map(|it| it.as_str().into()).collect();
        self.call(|store| async move {
            future::try_join_all(paths.iter().map(|it| store.list(Some(it)).try_collect())).await
        })
    }

    /// Returns the folders in a folder, with their whole names, in order.
    pub fn folders(&self, folder: &str) -> Result<Vec<String>> {
        let path = Path::from(folder);
        let found =
            self.call(|store| async move { store.list_with_delimiter(Some(&path)).await })?;
        let mut folders: Vec<String> = found.common_prefixes.into_iter().map(Into::into).collect();
        folders.sort();
        Ok(folders)
    }

    pub fn delete_folder(&self, folder: &str) -> Result<()> {
        self.delete(self.list(folder)?.into_iter().map(|it| it.location.into()))
    }

    pub fn delete(&self, names: impl IntoIterator<Item = String>) -> Result<()> {
        let paths: Vec<Path> = names.into_iter().map(Path::from).collect();
        for some in paths.chunks(DELETED_MAX) {
            let some = stream::iter(some.to_vec()).map(Ok).boxed();
            self.call(|store| async move {
                let deleted = store.delete_stream(some).map(unless_missing);
                deleted.try_for_each(|_| future::ok(())).await
            })?;
        }
        Ok(())
    }

    fn call<T, F>(&self, call: impl FnOnce(Arc<dyn ObjectStore>) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        // The store's client would log each of its retries, and bury our warning.
        let call = call(self.store.clone()).with_subscriber(NoSubscriber::default());
        let answer = self.wait(async { tokio::time::timeout(TIMEOUT, call).await })?;
        let answer = answer.map_err(|_| self.failed("it doesn't answer"))?;
        answer.map_err(|error| self.failed(&explain(&error)))
    }

    fn failed(&self, reason: &str) -> ArchiveError {
        let (url, reason) = (self.url.to_string(), reason.into());
        ArchiveError::Store { url, reason }
    }
}

pub(crate) fn decode<T: Codec>(name: &str, content: Bytes) -> Result<T> {
    let unreadable = |error| ArchiveError::damaged(name, format!("can't be read: {error}"));
    T::from_bytes(content).map_err(unreadable)
}

fn unless_missing<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the words of an error in one line, with its first cause, and with advice where the words give none.
pub(crate) fn explain(error: &(dyn std::error::Error + 'static)) -> String {
    let whole = error.to_string();
    let words = whole.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut text: String = words.chars().take(REASON_CHARS_MAX).collect();
    let causes = std::iter::successors(Some(error), |it| it.source());
    if let Some(cause) = causes
        .last()
        .map(ToString::to_string)
        .filter(|it| !whole.contains(it))
    {
        text += &format!(": {cause}");
    }
    // Without credentials, the client asks the cloud's own machine for some, at this address.
    if ["169.254.169.254", "403 Forbidden", "401 Unauthorized"]
        .iter()
        .any(|it| whole.contains(it))
    {
        text += "; are the credentials set, and right? For S3, they are AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
    }
    text
}
