//! Tracks store failures. After a failure has been recorded, all reads and writes of the file are
//! rejected.

use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use prometheus::{Histogram, HistogramOpts, exponential_buckets};
use tokio::sync::Notify;

use super::error::StoreError;

/// The failure state of the store file, shared by all of its users.
#[derive(Debug)]
pub struct Health {
    /// The path of the file.
    pub path: PathBuf,
    /// The first failure, which is permanent.
    failure: OnceLock<StoreError>,
    failed: Notify,
    /// Notified when an [isolated](Self::isolated) reader fails, so that the store is scrubbed.
    pub suspected: Arc<Notify>,
    /// The commit latency histogram.
    pub commit_seconds: Histogram,
}

fn commit_seconds() -> Histogram {
    let name = "etcd_disk_backend_commit_duration_seconds";
    let help = "Latency of commits to the store file, in seconds.";
    let buckets = exponential_buckets(0.001, 2.0, 14).expect("bucket parameters should be valid");
    let options = HistogramOpts::new(name, help).buckets(buckets);
    Histogram::with_opts(options).expect("metric name should be valid")
}

impl Health {
    /// Creates the state for a healthy file.
    pub fn new(path: &Path) -> Arc<Self> {
        Arc::new(Self {
            path: path.to_owned(),
            failure: OnceLock::new(),
            failed: Notify::new(),
            suspected: Arc::default(),
            commit_seconds: commit_seconds(),
        })
    }

    /// Returns the state for a reader whose failure leaves the store usable.
    pub fn isolated(&self) -> Arc<Self> {
        Arc::new(Self {
            path: self.path.clone(),
            failure: self.failure.clone(),
            failed: Notify::new(),
            suspected: self.suspected.clone(),
            commit_seconds: self.commit_seconds.clone(),
        })
    }

    /// Returns the store's fatal error, if any.
    pub fn failure(&self) -> Option<&StoreError> {
        self.failure.get()
    }

    /// Waits until the store fails and returns the error.
    pub async fn failed(&self) -> StoreError {
        loop {
            // Register before checking, so that a concurrent failure is not missed.
            let failed = self.failed.notified();
            if let Some(failure) = self.failure() {
                return failure.clone();
            }
            failed.await;
        }
    }

    /// Records `error` as fatal and returns it.
    pub fn fail(&self, error: StoreError) -> StoreError {
        // Keep only the first failure, because it may be the cause of later failures.
        let _ = self.failure.set(error.clone());
        self.failed.notify_waiters();
        self.suspected.notify_one();
        error
    }

    /// Records that the file is corrupt and returns the error.
    pub fn corrupt(&self, reason: String) -> StoreError {
        let path = self.path.clone();
        self.fail(StoreError::Corrupt { path, reason })
    }

    /// Runs a redb operation and marks the store as failed on any error. No error is recoverable,
    /// because the file's contents are unknown after a failed write, and a failed read means that
    /// data is lost. Panics are also caught, because redb panics on corruption that occurs after
    /// the file was opened.
    ///
    /// # Errors
    ///
    /// Returns an error if redb fails or the store has already failed.
    pub fn attempt<T>(
        &self,
        action: &'static str,
        work: impl FnOnce() -> Result<T, redb::Error>,
    ) -> Result<T, StoreError> {
        if let Some(failure) = self.failure() {
            return Err(failure.clone());
        }
        match catch_unwind(AssertUnwindSafe(work)) {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => Err(self.fail(StoreError::from_redb(&self.path, action, error))),
            Err(_) => {
                Err(self.corrupt(format!("redb panicked while trying to {action} the store")))
            }
        }
    }
}

/// Wraps a redb object and catches panics in its destructor, which can occur if the file is
/// corrupt.
#[derive(Debug)]
pub struct CatchDropPanic<T>(Option<T>);

impl<T> CatchDropPanic<T> {
    /// Wraps `value`.
    pub fn new(value: T) -> Self {
        Self(Some(value))
    }

    /// Returns the wrapped object.
    pub fn release(mut self) -> T {
        self.0.take().expect("value should be present until dropped")
    }
}

impl<T> Deref for CatchDropPanic<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("value should be present until dropped")
    }
}

impl<T> DerefMut for CatchDropPanic<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("value should be present until dropped")
    }
}

impl<T> Drop for CatchDropPanic<T> {
    fn drop(&mut self) {
        let value = self.0.take();
        // If the panic interrupted redb's cleanup, the file is checked on the next start.
        let _ = catch_unwind(AssertUnwindSafe(move || drop(value)));
    }
}
