//! Runs WAL checkpoints and segment maintenance off the append path.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use littleraft_wal::{AppendError, Maintainer};

use crate::job_queue::{Job, JobQueue};

/// A runner for WAL maintenance, on either a background thread or the caller's thread. When
/// dropped, it waits for pending work to finish.
pub(super) struct Maintenance {
    task: Arc<Task>,
    jobs: Option<Arc<JobQueue>>,
}

struct Task {
    maintainer: Maintainer,
    is_queued: AtomicBool,
    checkpoint_due: AtomicBool,
}

impl Maintenance {
    pub(super) fn new(maintainer: Maintainer, has_thread: bool) -> Self {
        let task = Arc::new(Task {
            maintainer,
            is_queued: AtomicBool::new(false),
            checkpoint_due: AtomicBool::new(false),
        });
        let jobs = has_thread.then(|| JobQueue::new("raft-maintain"));
        Self { task, jobs }
    }

    /// Deletes obsolete segments and prepares the next one.
    pub(super) fn run(&self) {
        if self.task.is_queued.swap(true, Ordering::SeqCst) {
            return;
        }
        let task = self.task.clone();
        match &self.jobs {
            Some(jobs) if jobs.push([Box::new(move || task.run()) as Job]) => {}
            // Without a thread, this runs the job.
            Some(jobs) => jobs.finish(),
            None => self.task.run(),
        }
    }

    pub(super) fn run_with_checkpoint(&self) {
        self.task.checkpoint_due.store(true, Ordering::SeqCst);
        self.run();
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        if let Some(jobs) = &self.jobs {
            jobs.finish();
        }
    }
}

impl Task {
    fn run(&self) {
        self.is_queued.store(false, Ordering::SeqCst);
        match self.try_run() {
            // The error that closed the log has already been reported.
            Ok(()) | Err(AppendError::Closed { .. }) => {}
            // The failure has closed the log, so the log thread stops the replica within a second.
            Err(error) => tracing::error!(%error, "WAL maintenance failed"),
        }
    }

    fn try_run(&self) -> Result<(), AppendError> {
        if self.checkpoint_due.swap(false, Ordering::SeqCst) {
            self.maintainer.checkpoint()?;
        }
        self.maintainer.run().map(drop)
    }
}
