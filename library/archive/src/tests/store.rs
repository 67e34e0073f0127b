//! An in-memory object store with fault injection.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, io};

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream, StreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::*;
use parking_lot::Mutex;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Fault {
    #[default]
    None,
    Offline,
    /// Writes block until the fault is cleared.
    BlockWrites,
    Full,
    WrongCredentials,
    NoBucket,
    /// Writes take effect, but their responses are lost.
    LostResponses,
    Unconditional,
    /// Snapshot parts are uploaded slowly, and a third of all other writes fail.
    Unsteady,
    /// Reading a part of a snapshot fails.
    PartsUnavailable,
    /// Objects are listed, but reading them returns "not found".
    NotFound,
    /// Writes succeed, but store garbage.
    CorruptWrites,
    /// Writing a part of a snapshot fails.
    PartsRejected,
    DeletionsRejected,
}

#[derive(Debug, Default)]
pub struct FaultyStore {
    objects: Arc<InMemory>,
    fault: Mutex<Fault>,
    writes: AtomicU64,
    /// The number of operations until a simulated crash.
    budget: Arc<Mutex<Option<u64>>>,
    /// The times of the writes that [`Fault::Full`] rejected.
    pub rejected: Mutex<Vec<Instant>>,
}

impl FaultyStore {
    pub fn fail(&self, fault: Fault) {
        *self.fault.lock() = fault;
    }

    pub fn clear_fault(&self) {
        self.fail(Fault::None);
    }

    /// Returns another route to the same objects, which has its own faults.
    pub fn route(&self) -> Arc<Self> {
        Arc::new(Self {
            objects: self.objects.clone(),
            ..Self::default()
        })
    }

    /// Runs `work` as if its process were killed after this many operations: no later operation
    /// reaches the store. Each object of a bulk deletion counts as one operation.
    pub fn crash_after<T>(&self, operations: u64, work: impl FnOnce() -> T) -> T {
        *self.budget.lock() = Some(operations);
        let outcome = work();
        *self.budget.lock() = None;
        outcome
    }

    fn fault(&self) -> Fault {
        *self.fault.lock()
    }

    fn check(&self) -> Result<()> {
        spend(&self.budget)?;
        let path = String::new();
        Err(match self.fault() {
            Fault::Offline => generic(io::ErrorKind::ConnectionRefused),
            Fault::WrongCredentials => Error::PermissionDenied {
                path,
                source: "403 Forbidden".into(),
            },
            Fault::NoBucket => Error::NotFound {
                path,
                source: "NoSuchBucket".into(),
            },
            _ => return Ok(()),
        })
    }
}

fn spend(budget: &Mutex<Option<u64>>) -> Result<()> {
    if let Some(remaining) = &mut *budget.lock() {
        *remaining = remaining
            .checked_sub(1)
            .ok_or_else(|| generic(io::ErrorKind::Interrupted))?;
    }
    Ok(())
}

fn generic(kind: io::ErrorKind) -> Error {
    let store = "test";
    let source = io::Error::from(kind).into();
    Error::Generic { store, source }
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("memory")
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        while self.fault() == Fault::BlockWrites {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        self.check()?;
        if self.fault() == Fault::Unsteady {
            if path.as_ref().contains("/parts/") {
                tokio::time::sleep(Duration::from_millis(100)).await;
            } else if self
                .writes
                .fetch_add(1, Ordering::Relaxed)
                .is_multiple_of(3)
            {
                return Err(generic(io::ErrorKind::TimedOut));
            }
        }
        if self.fault() == Fault::PartsRejected && path.as_ref().contains("/parts/") {
            return Err(generic(io::ErrorKind::FileTooLarge));
        }
        if self.fault() == Fault::Full {
            self.rejected.lock().push(Instant::now());
            return Err(generic(io::ErrorKind::StorageFull));
        }
        let options = match self.fault() {
            Fault::Unconditional => PutOptions::default(),
            _ => options,
        };
        let payload = match self.fault() {
            Fault::CorruptWrites => "garbage".into(),
            _ => payload,
        };
        let written = self.objects.put_opts(path, payload, options).await;
        match self.fault() {
            Fault::LostResponses => Err(generic(io::ErrorKind::TimedOut)),
            _ => written,
        }
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Err(generic(io::ErrorKind::Unsupported))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.check()?;
        if self.fault() == Fault::PartsUnavailable && path.as_ref().contains("/parts/") {
            return Err(generic(io::ErrorKind::TimedOut));
        }
        if self.fault() == Fault::NotFound {
            return InMemory::new().get_opts(path, options).await;
        }
        self.objects.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        if matches!(self.fault(), Fault::DeletionsRejected | Fault::Offline) {
            return paths
                .map(|_| Err(generic(io::ErrorKind::PermissionDenied)))
                .boxed();
        }
        let budget = self.budget.clone();
        let paths = paths.map(move |path| spend(&budget).and(path));
        self.objects.delete_stream(paths.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.check() {
            Ok(()) => self.objects.list(prefix),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.check()?;
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(generic(io::ErrorKind::Unsupported))
    }
}
