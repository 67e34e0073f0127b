//! Wakes the tasks that await the requests of a batch.
//!
//! Waking a task from another thread often takes a system call, as in tokio, whereas the executor's
//! own thread only has to queue it. The first task that runs therefore wakes the remaining ones.
//! Nothing depends on that task, because the completing thread continues until none remains.

use std::collections::VecDeque;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;

/// Collects wakers, and wakes them when it is dropped.
#[derive(Default)]
pub(crate) struct Wakeups(Option<Remaining>);

/// The wakers of a batch that have not been woken yet.
#[derive(Clone, Default)]
pub(super) struct Remaining(Arc<Mutex<VecDeque<Waker>>>);

impl Wakeups {
    /// Adds a waker. If it is the first, returns the list that its task should wake.
    pub(super) fn add(&mut self, waker: Waker) -> Option<Remaining> {
        let is_first = self.0.is_none();
        let remaining = self.0.get_or_insert_default();
        remaining.0.lock().push_back(waker);
        is_first.then(|| remaining.clone())
    }
}

impl Drop for Wakeups {
    fn drop(&mut self) {
        let next = || self.0.as_ref()?.0.lock().pop_front();
        std::iter::from_fn(next).for_each(wake);
    }
}

impl Remaining {
    /// No lock may be held during this call.
    pub(super) fn wake_all(self) {
        let wakers = mem::take(&mut *self.0.lock());
        wakers.into_iter().for_each(wake);
    }
}

/// A waker may panic if its executor has shut down, which must not affect the other requests.
pub(super) fn wake(waker: Waker) {
    drop(catch_unwind(AssertUnwindSafe(|| waker.wake())));
}
