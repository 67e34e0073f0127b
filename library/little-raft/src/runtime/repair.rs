//! Shuts down a runtime so that it can be replaced after a repair. See `builder/supervisor.rs`.

use std::sync::Arc;
use std::time::SystemTime;

use little_raft_core::{ReplicaId, Timing};
use little_raft_engine::ApplyWork;
use little_raft_engine::error::{ReadError, StopReason};
use little_raft_engine::event::{Observer, Repair};
use little_raft_engine::pending::Answer;
use little_raft_engine::raw::RawStateMachine;

use super::Runtime;
use crate::heal::{Corruption, MemberFile};
use crate::shared_status::SharedStatus;

impl<M: RawStateMachine> Runtime<M> {
    /// Returns a runtime without threads, which has already ended because of corruption. It stands
    /// in for a replica whose repair has to wait at startup.
    pub(crate) fn placeholder(
        id: ReplicaId,
        timing: Timing,
        file: Option<MemberFile>,
        observer: Observer,
        reason: StopReason,
    ) -> Arc<Self> {
        let runtime = Self::new(SharedStatus::before_start(id, timing, file), observer);
        runtime.fail(reason);
        runtime.end_workers();
        runtime.ended();
        Arc::new(runtime)
    }

    /// Logs a warning, and reports it to the listener.
    pub(crate) fn warn(&self, text: String) {
        self.observer.warn(text);
    }

    /// Returns the repair to perform if the runtime stops for this reason, if any.
    pub(super) fn repair_for(&self, reason: &StopReason) -> Option<Repair> {
        let corruption = Corruption::of(reason).filter(|_| self.is_repairable)?;
        Some(Repair::new(corruption.to_string(), SystemTime::now()))
    }

    /// Stops the replica permanently, because its repair has failed or was interrupted.
    pub(crate) fn abandon_repair(&self, reason: StopReason) {
        self.status.abandon_repair(reason.clone());
        self.report_stop(reason);
    }

    /// Ends the runtime if `find` reports corruption in the current state machine.
    #[cfg(feature = "internals")]
    pub(crate) fn report_corruption(
        self: &Arc<Self>,
        find: impl FnOnce(&M) -> Option<String> + Send + 'static,
    ) {
        let runtime = self.clone();
        let check = move |applier: &little_raft_engine::Applier<M>| {
            if let Some(text) = find(applier.machine()) {
                runtime.transfer_leadership_and_wait();
                runtime.fail(StopReason::CorruptState(text.into()));
                runtime.apply.close();
            }
        };
        self.apply.push(ApplyWork::Export(Box::new(check)));
    }

    /// Discards work that the apply thread will not run. Reads and snapshot requests are rejected.
    /// All other work items are dropped, so their callers receive an unknown outcome.
    pub(super) fn discard(&self, works: impl IntoIterator<Item = ApplyWork<M>>) {
        for work in works {
            match work {
                ApplyWork::Read(task) => task.fail(closed(&self.status)),
                ApplyWork::Snapshot(answer) => answer.send(Err(closed(&self.status))),
                _ => {}
            }
        }
    }
}

/// Returns the error for a read that cannot be served because the runtime has stopped.
pub(super) fn closed(status: &SharedStatus) -> ReadError {
    if status.is_repairing() {
        ReadError::Repairing
    } else {
        ReadError::Stopped
    }
}

/// A reply handle that completes its request with an error if it is dropped without a result. The
/// error indicates why the request was dropped.
pub(super) struct GuardedAnswer<T> {
    answer: Option<Answer<T, ReadError>>,
    status: Arc<SharedStatus>,
}

impl<T> GuardedAnswer<T> {
    pub(super) fn new(answer: Answer<T, ReadError>, status: Arc<SharedStatus>) -> Self {
        let answer = Some(answer);
        Self { answer, status }
    }

    pub(super) fn send(mut self, outcome: Result<T, ReadError>) {
        if let Some(answer) = self.answer.take() {
            answer.send(outcome);
        }
    }
}

impl<T> Drop for GuardedAnswer<T> {
    fn drop(&mut self) {
        if let Some(answer) = self.answer.take() {
            // A running replica drops work only if its queue is full.
            let is_running = !self.status.is_repairing() && self.status.stop_reason().is_none();
            answer.send(Err(if is_running {
                ReadError::Busy
            } else {
                closed(&self.status)
            }));
        }
    }
}
