//! Threads that start on demand, and their bounded job queue.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

const QUEUED_MAX: usize = 4096;
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// The idle time after which a thread exits, so that a pool needs no explicit shutdown.
const IDLE_TIMEOUT: Duration = Duration::from_millis(20);

/// Blocking work.
pub type Job = Box<dyn FnOnce() + Send>;

/// A pool that runs jobs in FIFO order, on threads that are started on demand.
pub struct Pool {
    name: &'static str,
    max_threads: usize,
    state: Mutex<State>,
    has_job: Condvar,
    thread_exited: Condvar,
}

#[derive(Default)]
struct State {
    /// The queued jobs, with their sizes in bytes.
    jobs: VecDeque<(Job, usize)>,
    bytes: usize,
    threads: usize,
    /// The number of threads that are waiting for a job.
    idle: usize,
    is_finishing: bool,
}

impl Pool {
    /// Returns a pool that keeps its threads only during a burst.
    pub fn on_demand(name: &'static str, max_threads: usize) -> Arc<Self> {
        Arc::new(Self {
            name,
            max_threads,
            state: Mutex::default(),
            has_job: Condvar::new(),
            thread_exited: Condvar::new(),
        })
    }

    /// Queues a job, or drops it and returns `false` if the queue is full or no thread can run it.
    pub fn submit(self: &Arc<Self>, bytes: usize, job: Job) -> bool {
        let mut state = self.lock();
        // Accept an oversized job if the queue is empty, because it would otherwise never run.
        let is_over_bytes = !state.jobs.is_empty() && state.bytes + bytes > QUEUED_BYTES_MAX;
        if state.jobs.len() >= QUEUED_MAX || is_over_bytes {
            return false;
        }
        state.jobs.push_back((job, bytes));
        if self.wake(&mut state).is_err() {
            state.jobs.pop_back();
            return false;
        }
        state.bytes += bytes;
        true
    }

    /// Queues jobs that must not be lost. The caller limits the number of such jobs, and calls this
    /// periodically, because it also retries a thread that could not be started.
    pub fn push(self: &Arc<Self>, jobs: impl IntoIterator<Item = Job>) {
        let mut state = self.lock();
        state.jobs.extend(jobs.into_iter().map(|job| (job, 0)));
        if !state.jobs.is_empty() {
            if let Err(error) = self.wake(&mut state) {
                tracing::warn!(%error, "cannot start the thread {}; retrying", self.name);
            }
        }
    }

    /// Blocks until all jobs have completed and all threads are exiting.
    pub fn finish(&self) {
        let mut state = self.lock();
        state.is_finishing = true;
        self.has_job.notify_all();
        let waited = self.thread_exited.wait_while(state, |it| it.threads > 0);
        // Jobs remain only if no thread could be started for them.
        let jobs = std::mem::take(&mut waited.unwrap_or_else(PoisonError::into_inner).jobs);
        jobs.into_iter().for_each(|(job, _)| job());
    }

    /// Wakes or starts a thread for the queued jobs. Fails if the pool is left without a thread.
    fn wake(self: &Arc<Self>, state: &mut State) -> io::Result<()> {
        if state.jobs.len() > state.idle && state.threads < self.max_threads {
            let pool = self.clone();
            let thread = thread::Builder::new().name(self.name.into());
            match thread.spawn(move || pool.work()) {
                Ok(_) => state.threads += 1,
                Err(error) if state.threads == 0 => return Err(error),
                // An existing thread will run the job.
                Err(_) => {}
            }
        }
        self.has_job.notify_one();
        Ok(())
    }

    fn work(&self) {
        while let Some(job) = self.next_job() {
            // Catch panics, for example from a custom transport, so that the pool keeps its thread.
            drop(catch_unwind(AssertUnwindSafe(job)));
        }
    }

    /// Waits for the next job. If `None` is returned, the calling thread has been removed from the
    /// pool and must exit.
    fn next_job(&self) -> Option<Job> {
        let mut state = self.lock();
        state.idle += 1;
        let must_wait = |state: &mut State| state.jobs.is_empty() && !state.is_finishing;
        let waited = self
            .has_job
            .wait_timeout_while(state, IDLE_TIMEOUT, must_wait);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.idle -= 1;
        let Some((job, bytes)) = state.jobs.pop_front() else {
            state.threads -= 1;
            self.thread_exited.notify_all();
            return None;
        };
        state.bytes -= bytes;
        Some(job)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(20);
    const THREADS_MAX: usize = 32;

    #[test]
    fn serial_pool_finishes_its_jobs_in_order() {
        let (pool, (sender, done)) = (Pool::on_demand("test", 1), channel());
        for number in 0..100 {
            let sender = sender.clone();
            pool.push([Box::new(move || sender.send(number).unwrap()) as Job]);
        }
        pool.finish();
        assert!(done.try_iter().eq(0..100));
        assert_eq!(pool.lock().threads, 0);
    }

    #[test]
    fn threads_and_queue_are_bounded() {
        let (pool, gate) = (
            Pool::on_demand("test", THREADS_MAX),
            Arc::new(Mutex::new(())),
        );
        let closed = gate.lock().expect("lock should not be poisoned");
        let (started, starts) = channel();
        let submit = |bytes| {
            let (gate, started) = (gate.clone(), started.clone());
            let job = move || {
                started.send(()).expect("receiver should outlive the jobs");
                drop(gate.lock());
            };
            pool.submit(bytes, Box::new(job))
        };
        for _ in 0..THREADS_MAX {
            assert!(submit(0));
            assert_eq!(starts.recv_timeout(DEADLINE), Ok(()));
        }
        assert!(submit(QUEUED_BYTES_MAX));
        assert!(!submit(1));
        (1..QUEUED_MAX).for_each(|_| assert!(submit(0)));
        assert!(!submit(0));
        assert_eq!(pool.lock().threads, THREADS_MAX);
        drop(closed);
        (0..QUEUED_MAX).for_each(|_| assert_eq!(starts.recv_timeout(DEADLINE), Ok(())));
    }
}
