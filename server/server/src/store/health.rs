//! The health of the store. After a recorded failure, nobody reads or writes the store's file any more.

use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use prometheus::{Histogram, HistogramOpts, exponential_buckets};
use tokio::sync::Notify;

use super::error::StoreError;

/// The health of the store's file, shared by all who use the file.
#[derive(Debug)]
pub struct Health {
    /// The path of the file.
    pub path: PathBuf,
    /// The first failure, which is final.
    failure: OnceLock<StoreError>,
    failed: Notify,
    /// The time that each commit takes.
    pub commit_seconds: Histogram,
}

fn commit_seconds() -> Histogram {
    let name = "etcd_disk_backend_commit_duration_seconds";
    let help = "Seconds to commit to the store's file.";
    let buckets = exponential_buckets(0.001, 2.0, 14).expect("they rise");
    let options = HistogramOpts::new(name, help).buckets(buckets);
    Histogram::with_opts(options).expect("its name is valid")
}

impl Health {
    /// Creates the health of a file without known failures.
    pub fn of(path: &Path) -> Arc<Self> {
        Arc::new(Self {
            path: path.to_owned(),
            failure: OnceLock::new(),
            failed: Notify::new(),
            commit_seconds: commit_seconds(),
        })
    }

    /// Returns the failure after which the store can't continue, if there is one.
    pub fn failure(&self) -> Option<&StoreError> {
        self.failure.get()
    }

    /// Waits until the store has failed, and returns the failure.
    pub async fn failed(&self) -> StoreError {
        loop {
            // This comes before the check, so that no failure in between is missed.
            let failed = self.failed.notified();
            if let Some(failure) = self.failure() {
                return failure.clone();
            }
            failed.await;
        }
    }

    /// Records that the store can't continue because of `error`, and returns that error.
    pub fn fail(&self, error: StoreError) -> StoreError {
        // Later failures may follow from the first one, so only that one is kept.
        let _ = self.failure.set(error.clone());
        self.failed.notify_waiters();
        error
    }

    /// Records that the file is damaged, and returns the error.
    pub fn damaged(&self, what: String) -> StoreError {
        let path = self.path.clone();
        self.fail(StoreError::Damaged { path, what })
    }

    /// Lets redb work on the file. Any error is final: after a failed write the content of the file is unknown, and
    /// data that can't be read is lost. redb also panics over damage that has come since the file was opened.
    ///
    /// # Errors
    /// If redb fails, or the store has failed before.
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
            Ok(Err(error)) => Err(self.fail(StoreError::of(&self.path, action, error))),
            Err(_) => Err(self.damaged(format!("redb panicked when it was to {action} it"))),
        }
    }
}

/// A part of redb that cleans up when it is dropped. It may panic over damage then.
#[derive(Debug)]
pub struct Contained<T>(Option<T>);

impl<T> Contained<T> {
    /// Wraps a part.
    pub fn new(part: T) -> Self {
        Self(Some(part))
    }

    /// Returns the part.
    pub fn release(mut self) -> T {
        self.0.take().expect("it is in until now")
    }
}

impl<T> Deref for Contained<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("it is in until the end")
    }
}

impl<T> DerefMut for Contained<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("it is in until the end")
    }
}

impl<T> Drop for Contained<T> {
    fn drop(&mut self) {
        let part = self.0.take();
        // The next start checks what redb should have cleaned up.
        let _ = catch_unwind(AssertUnwindSafe(move || drop(part)));
    }
}
