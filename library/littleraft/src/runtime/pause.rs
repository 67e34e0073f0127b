//! Pauses the apply thread while the state machine reports an I/O error.
//!
//! The replica keeps replicating and voting, but is not eligible to lead. If it is the
//! leader, it transfers leadership, or rejects proposals if no other replica is eligible.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use littleraft_core::Input;
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{Backoff, EngineInput, Pause, is_disk_full};

use super::Runtime;
use super::stop::lock;
use crate::status::ApplyError;

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The parts of a replica that currently cannot write.
#[derive(Default)]
pub(super) struct Blocked {
    pub(super) log: bool,
    state_machine: bool,
}

impl<M: RawStateMachine> Runtime<M> {
    /// Updates the record of whether the log and the state machine are blocked, and reports any
    /// resulting change in the replica's ability to write.
    pub(super) fn update_blocked(&self, update: impl FnOnce(&mut Blocked)) {
        // The input is queued under the lock, so that the updates of two threads stay in order.
        let mut blocked = lock(&self.blocked);
        let was_blocked = blocked.log || blocked.state_machine;
        update(&mut blocked);
        let is_blocked = blocked.log || blocked.state_machine;
        if is_blocked != was_blocked {
            let input = Input::HasDiskSpace(!is_blocked);
            self.push(EngineInput::Raft(input));
        }
    }
}

/// Waits between retries, and reports their cause in the log and in the status.
pub(super) struct ApplyPause<M: RawStateMachine> {
    runtime: Arc<Runtime<M>>,
    backoff: Backoff,
    is_paused: bool,
}

impl<M: RawStateMachine> ApplyPause<M> {
    pub(super) fn new(runtime: Arc<Runtime<M>>) -> Self {
        Self {
            runtime,
            backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
            is_paused: false,
        }
    }

    fn report(&self, is_disk_full: bool, has_other_error: bool) {
        let runtime = &self.runtime;
        runtime.update_blocked(|blocked| blocked.state_machine = is_disk_full);
        runtime.push(EngineInput::Raft(Input::ApplyPaused(has_other_error)));
    }
}

impl<M: RawStateMachine> Pause for ApplyPause<M> {
    fn wait(&mut self, index: u64, error: &io::Error) -> bool {
        let runtime = &self.runtime;
        let is_disk_full = is_disk_full(error);
        let error = ApplyError::new(index, error);
        if !std::mem::replace(&mut self.is_paused, true) {
            runtime.warn(error.to_string());
        }
        self.report(is_disk_full, !is_disk_full);
        runtime.status.set_apply_error(Some(error));
        !runtime.cancellation.wait(self.backoff.advance())
    }

    fn resume(&mut self) {
        self.is_paused = false;
        self.backoff.reset();
        tracing::info!(id = %self.runtime.status.get().id, "applying has resumed");
        self.report(false, false);
        self.runtime.status.set_apply_error(None);
    }
}
