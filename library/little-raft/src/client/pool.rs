//! A client's background threads and their bounded job queue.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use little_raft_engine::error::ClientError;

// The documentation of `Client` states these limits.
const THREADS_MAX: usize = 32;
const QUEUED_MAX: usize = 4096;
const QUEUED_BYTES_MAX: usize = 64 << 20;

/// The idle time after which a thread exits, so that a client needs no explicit shutdown.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

type Job = Box<dyn FnOnce() + Send>;

/// A pool that runs jobs in FIFO order, on threads that are started on demand.
#[derive(Default)]
pub(super) struct Pool {
    state: Mutex<State>,
    has_job: Condvar,
}

#[derive(Default)]
struct State {
    /// The queued jobs, with their sizes in bytes.
    jobs: VecDeque<(Job, usize)>,
    bytes: usize,
    threads: usize,
    /// The number of threads that are waiting for a job.
    idle: usize,
}

impl Pool {
    /// Queues a job, or drops it if the queue is full or no thread can run it.
    pub(super) fn submit(self: &Arc<Self>, bytes: usize, job: Job) -> Result<(), ClientError> {
        let mut state = self.lock();
        // Accept an oversized job if the queue is empty. The job then fails with a permanent error
        // when it runs, whereas `Busy` would suggest that a retry could succeed.
        let is_over_bytes = !state.jobs.is_empty() && state.bytes + bytes > QUEUED_BYTES_MAX;
        if state.jobs.len() >= QUEUED_MAX || is_over_bytes {
            return Err(ClientError::Busy);
        }
        if state.jobs.len() >= state.idle && state.threads < THREADS_MAX {
            let pool = self.clone();
            let thread = thread::Builder::new().name("raft-client".into());
            match thread.spawn(move || pool.work()) {
                Ok(_) => state.threads += 1,
                Err(error) if state.threads == 0 => {
                    let text = format!("cannot start a thread: {error}");
                    return Err(ClientError::Unavailable(text));
                }
                // An existing thread will run the job.
                Err(_) => {}
            }
        }
        state.jobs.push_back((job, bytes));
        state.bytes += bytes;
        self.has_job.notify_one();
        Ok(())
    }

    fn work(&self) {
        while let Some(job) = self.next_job() {
            // Catch panics from a custom transport or encoding. The job's `Pending` is still
            // completed, because the job is dropped during unwinding.
            drop(catch_unwind(AssertUnwindSafe(job)));
        }
    }

    /// Waits for the next job. If `None` is returned, the calling thread has been removed from the
    /// pool and must exit.
    fn next_job(&self) -> Option<Job> {
        let mut state = self.lock();
        state.idle += 1;
        let is_empty = |state: &mut State| state.jobs.is_empty();
        let waited = self
            .has_job
            .wait_timeout_while(state, IDLE_TIMEOUT, is_empty);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.idle -= 1;
        let Some((job, bytes)) = state.jobs.pop_front() else {
            state.threads -= 1;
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

    #[test]
    fn threads_and_queue_are_bounded() {
        let (pool, gate) = (Arc::new(Pool::default()), Arc::new(Mutex::new(())));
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
            assert_eq!(submit(0), Ok(()));
            assert_eq!(starts.recv_timeout(DEADLINE), Ok(()));
        }
        assert_eq!(submit(QUEUED_BYTES_MAX), Ok(()));
        assert_eq!(submit(1), Err(ClientError::Busy));
        (1..QUEUED_MAX).for_each(|_| assert_eq!(submit(0), Ok(())));
        assert_eq!(submit(0), Err(ClientError::Busy));
        assert_eq!(pool.lock().threads, THREADS_MAX);
        drop(closed);
        (0..QUEUED_MAX).for_each(|_| assert_eq!(starts.recv_timeout(DEADLINE), Ok(())));
    }
}
