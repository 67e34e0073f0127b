//! A queue of blocking jobs, whose thread starts on demand.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// The idle time after which the thread exits, so that a queue needs no explicit shutdown.
const IDLE_TIMEOUT: Duration = Duration::from_millis(20);

/// Blocking work.
pub type Job = Box<dyn FnOnce() + Send>;

/// A queue that runs jobs one at a time, in FIFO order. It keeps its thread only during a burst.
pub struct JobQueue {
    name: &'static str,
    state: Mutex<State>,
    has_job: Condvar,
    thread_exited: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    has_thread: bool,
    is_finishing: bool,
}

impl JobQueue {
    /// Returns an empty queue, whose thread will have this name.
    pub fn new(name: &'static str) -> Arc<Self> {
        Arc::new(Self {
            name,
            state: Mutex::default(),
            has_job: Condvar::new(),
            thread_exited: Condvar::new(),
        })
    }

    /// Queues jobs, whose number the caller limits. Returns `false` if no thread could be started
    /// for them, in which case the next call retries.
    pub fn push(self: &Arc<Self>, jobs: impl IntoIterator<Item = Job>) -> bool {
        let mut state = self.lock();
        state.jobs.extend(jobs);
        if state.jobs.is_empty() {
            return true;
        }
        if !state.has_thread {
            let (queue, thread) = (self.clone(), thread::Builder::new().name(self.name.into()));
            match thread.spawn(move || queue.work()) {
                Ok(_) => state.has_thread = true,
                Err(error) => tracing::warn!(%error, "cannot start the thread {}", self.name),
            }
        }
        self.has_job.notify_one();
        state.has_thread
    }

    /// Blocks until all jobs have completed and the thread is exiting.
    pub fn finish(&self) {
        let mut state = self.lock();
        state.is_finishing = true;
        self.has_job.notify_one();
        let waited = self
            .thread_exited
            .wait_while(state, |state| state.has_thread);
        // Jobs remain only if no thread could be started for them.
        let jobs = std::mem::take(&mut waited.unwrap_or_else(PoisonError::into_inner).jobs);
        jobs.into_iter().for_each(|job| job());
    }

    fn work(&self) {
        while let Some(job) = self.next_job() {
            // Catch panics, for example from a custom disk, so that the queue keeps its thread.
            drop(catch_unwind(AssertUnwindSafe(job)));
        }
    }

    /// Waits for the next job. If `None` is returned, the calling thread must exit.
    fn next_job(&self) -> Option<Job> {
        let must_wait = |state: &mut State| state.jobs.is_empty() && !state.is_finishing;
        let waited = self
            .has_job
            .wait_timeout_while(self.lock(), IDLE_TIMEOUT, must_wait);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let job = state.jobs.pop_front();
        if job.is_none() {
            state.has_thread = false;
            self.thread_exited.notify_all();
        }
        job
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn jobs_finish_in_order() {
        let (queue, (sender, done)) = (JobQueue::new("test"), channel());
        for number in 0..100 {
            let sender = sender.clone();
            queue.push([Box::new(move || sender.send(number).unwrap()) as Job]);
        }
        queue.finish();
        assert!(done.try_iter().eq(0..100));
        assert!(!queue.lock().has_thread);
    }
}
