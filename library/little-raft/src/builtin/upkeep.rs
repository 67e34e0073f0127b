//! Runs WAL checkpoints and segment maintenance off the append path.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use little_raft_wal::{AppendError, Maintainer};

/// A runner for WAL maintenance, on either a background thread or the caller's thread. When
/// dropped, it waits for pending work to finish.
pub(super) struct Upkeep {
    task: Arc<Task>,
    thread: Option<(SyncSender<()>, JoinHandle<()>)>,
}

struct Task {
    maintainer: Maintainer,
    checkpoint_due: AtomicBool,
}

impl Upkeep {
    pub(super) fn new(maintainer: Maintainer, has_thread: bool) -> io::Result<Self> {
        let task = Arc::new(Task {
            maintainer,
            checkpoint_due: AtomicBool::new(false),
        });
        let thread = has_thread.then(|| spawn(task.clone())).transpose()?;
        Ok(Self { task, thread })
    }

    /// Deletes obsolete segments and prepares the next one.
    pub(super) fn run(&self) {
        match &self.thread {
            // A full channel means that a run is already pending.
            Some((wake, _)) => _ = wake.try_send(()),
            None => self.task.run(),
        }
    }

    pub(super) fn run_with_checkpoint(&self) {
        self.task.checkpoint_due.store(true, Ordering::Release);
        self.run();
    }
}

impl Drop for Upkeep {
    fn drop(&mut self) {
        if let Some((wake, thread)) = self.thread.take() {
            drop(wake);
            // If the maintenance thread panicked, the panic has already been printed, and the log
            // is closing anyway.
            let _ = thread.join();
        }
    }
}

fn spawn(task: Arc<Task>) -> io::Result<(SyncSender<()>, JoinHandle<()>)> {
    let (wake, woken) = sync_channel(1);
    let builder = thread::Builder::new().name("raft-log-upkeep".into());
    let thread = builder.spawn(move || woken.iter().for_each(|()| task.run()))?;
    Ok((wake, thread))
}

impl Task {
    fn run(&self) {
        match self.try_run() {
            // The error that closed the log has already been reported.
            Ok(()) | Err(AppendError::Closed { .. }) => {}
            // The failure has closed the log, so the log thread stops the replica within a second.
            Err(error) => tracing::error!(%error, "WAL maintenance failed"),
        }
    }

    fn try_run(&self) -> Result<(), AppendError> {
        if self.checkpoint_due.swap(false, Ordering::Acquire) {
            self.maintainer.checkpoint()?;
        }
        self.maintainer.run().map(drop)
    }
}
