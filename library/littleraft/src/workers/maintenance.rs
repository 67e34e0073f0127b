//! Writes checkpoints, deletes obsolete segments and prepares the next one, off the append path.

use std::mem;
use std::sync::Arc;

use littleraft_wal::{Error as WalError, Maintainer};
use parking_lot::Mutex;

use crate::runtime::host::TaskKind;
use crate::workers::Workers;

/// Runs the maintenance of a log on at most one worker.
#[derive(Clone)]
pub(super) struct Maintenance {
    maintainer: Maintainer,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_running: bool,
    is_requested: bool,
    needs_checkpoint: bool,
}

impl Maintenance {
    pub(super) fn new(maintainer: Maintainer) -> Self {
        Self { maintainer, state: Arc::default() }
    }

    pub(super) fn is_needed(&self) -> bool {
        self.maintainer.is_needed()
    }

    /// Starts a run, or queues one if another is in progress.
    pub(super) fn request(&self, needs_checkpoint: bool, workers: &Workers) {
        let mut state = self.state.lock();
        state.is_requested = true;
        state.needs_checkpoint |= needs_checkpoint;
        if mem::replace(&mut state.is_running, true) {
            return;
        }
        drop(state);
        let job = self.clone();
        // If no thread can be started, the appends have to wait.
        if workers.spawn(TaskKind::Maintenance, async move { job.run() }).is_err() {
            self.run();
        }
    }

    fn run(&self) {
        while let Some(needs_checkpoint) = self.take_request() {
            let recorded = if needs_checkpoint { self.maintainer.checkpoint() } else { Ok(()) };
            match recorded.and_then(|()| self.maintainer.run()) {
                Ok(_) | Err(WalError::Closed { .. }) => {}
                // The failure has closed the log, so the writer stops the replica at its next
                // append or checkpoint.
                Err(error) => tracing::error!(%error, "WAL maintenance failed"),
            }
        }
    }

    fn take_request(&self) -> Option<bool> {
        let state = &mut *self.state.lock();
        state.is_running = mem::take(&mut state.is_requested);
        state.is_running.then(|| mem::take(&mut state.needs_checkpoint))
    }
}
