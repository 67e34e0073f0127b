//! Shuts down a replica, on request or after a failure. All pending requests are completed, and all
//! threads exit.
//!
//! Shutdown starts by closing the inbox, after a leader has transferred leadership. The Raft thread
//! then rejects the remaining inputs, completes the pending requests and joins the other threads.
//! Callers that are waiting for the shutdown itself are notified last.

use std::any::Any;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use littleraft_engine::callback::read_only;
use littleraft_engine::error::StopReason;
use littleraft_engine::pending::{self, Pending};
use littleraft_engine::raw::RawStateMachine;
use littleraft_engine::{Applier, ApplyWork, EngineInput};

use super::Runtime;

impl<M: RawStateMachine> Runtime<M> {
    /// Starts a graceful shutdown or interrupts the repair. Resolves once all resources are
    /// released.
    pub(crate) fn stop(&self) -> Pending<(), StopReason> {
        self.settings.stopping.cancel();
        self.push(EngineInput::Stop(StopReason::Requested));
        self.stopped.wait()
    }

    /// Completes the shutdown, once the storage and the transport are released.
    pub(crate) fn finish(&self) {
        self.reject_queued();
        let failure = self.status.stop_reason().filter(StopReason::is_failure);
        self.stopped.set(failure.map_or(Ok(()), Err));
    }

    /// Rejects the queued requests, and joins any workers.
    pub(crate) fn reject_queued(&self) {
        self.inbox.close();
        self.guard(|| {
            for input in self.inbox.drain() {
                input.reject(self.status.unavailable());
            }
        });
        self.guard(|| self.end_workers());
    }

    /// Stops the engine, without waiting for it. Only the first reason is recorded.
    pub(super) fn fail(&self, reason: StopReason) {
        self.status.engine_stopped(reason);
        self.inbox.close();
    }

    /// Like [`fail`](Self::fail), but first waits for a leader to transfer leadership.
    pub(super) fn fail_after_transfer(&self, reason: StopReason) {
        self.push(EngineInput::Stop(reason.clone()));
        self.cancellation.wait(Duration::MAX);
        self.fail(reason);
    }

    /// Stops the engine if `check` reports corruption in the current state machine.
    pub(crate) fn report_corruption(
        self: &Arc<Self>,
        check: impl FnOnce(&M) -> io::Result<()> + Send + 'static,
    ) {
        let runtime = self.clone();
        let check = move |applier: Result<&Applier<M>, _>| {
            let error = applier
                .ok()
                .and_then(|it| read_only("check", || check(it.machine())).ok()?.err());
            if let Some(error) = error.filter(|it| it.kind() == io::ErrorKind::InvalidData) {
                runtime.fail_after_transfer(StopReason::CorruptState(error.to_string().into()));
            }
        };
        self.apply.push(ApplyWork::Export(Box::new(check)));
    }

    /// Fails work that the apply thread will not run.
    pub(super) fn discard(&self, works: VecDeque<ApplyWork<M>>) {
        let cause = self.status.unavailable();
        for work in works {
            work.discard(cause.clone());
        }
    }

    /// Cancels all work, and joins the worker threads.
    pub(super) fn end_workers(&self) {
        self.cancellation.cancel();
        self.log.close();
        self.apply.close();
        // A worker thread may spawn another worker thread before it exits, so loop until none
        // remain.
        while let Some(worker) = { lock(&self.workers).pop() } {
            let _ = worker.join();
        }
        // If the apply thread has failed, work may remain in its queue. Discarding that work
        // reports an unknown outcome to the callers.
        self.discard(self.apply.drain());
    }

    /// Runs `body` as a part of the replica. A panic stops the engine.
    pub(super) fn guard(&self, body: impl FnOnce()) {
        pending::set_replica_thread(true);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(body)) {
            self.fail(panicked(&*panic));
        }
        pending::set_replica_thread(false);
    }

    /// Starts a worker thread. An error or a panic in `body` stops the replica.
    pub(super) fn spawn(
        self: &Arc<Self>,
        name: &str,
        body: impl FnOnce(&Arc<Self>) -> Result<(), StopReason> + Send + 'static,
    ) -> io::Result<()> {
        let runtime = self.clone();
        let thread = thread::Builder::new().name(name.into());
        let run = move || runtime.guard(|| body(&runtime).unwrap_or_else(|it| runtime.fail(it)));
        let worker = thread.spawn(run)?;
        let mut workers = lock(&self.workers);
        workers.retain(|worker| !worker.is_finished());
        workers.push(worker);
        Ok(())
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Converts a panic payload into a stop reason.
pub(crate) fn panicked(panic: &(dyn Any + Send)) -> StopReason {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    StopReason::Panic(text.unwrap_or("no panic message").into())
}
