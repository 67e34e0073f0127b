//! A background thread that accesses the store, and does not outlive its owner.

use std::io;
use std::panic::resume_unwind;
use std::thread::{self, JoinHandle};

use tokio_util::sync::CancellationToken;

use crate::bucket::Bucket;

pub(super) struct Task<T> {
    thread: Option<JoinHandle<T>>,
    cancel: CancellationToken,
}

impl<T: Send + 'static> Task<T> {
    /// Starts a thread that runs `work`. Once the task is canceled, all requests fail on the bucket
    /// that was passed to `work`.
    pub fn start(
        name: &str,
        bucket: &Bucket,
        work: impl FnOnce(Bucket) -> T + Send + 'static,
    ) -> io::Result<Self> {
        let bucket = bucket.child();
        let cancel = bucket.cancel.clone();
        let thread = thread::Builder::new().name(name.into());
        let thread = Some(thread.spawn(move || work(bucket))?);
        Ok(Self { thread, cancel })
    }
}

impl<T> Task<T> {
    /// Takes the result if the work has finished.
    pub fn take_result(&mut self) -> Option<T> {
        let thread = self.thread.take_if(|handle| handle.is_finished())?;
        Some(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    }

    pub fn is_finished(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    pub fn wake(&self) {
        if let Some(handle) = &self.thread {
            handle.thread().unpark();
        }
    }

    pub fn cancel(&self) {
        self.cancel.cancel();
        self.wake();
    }
}

impl<T> Drop for Task<T> {
    /// Joins the thread, because it may hold a snapshot of a state machine whose files are about to
    /// be reopened.
    fn drop(&mut self) {
        self.cancel();
        if let Some(handle) = self.thread.take() {
            // The panic hook has already reported a panic, and a destructor must not propagate it.
            let _ = handle.join();
        }
    }
}
