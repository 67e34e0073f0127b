//! Shuts down a replica, on request or after a failure. All pending requests are completed, and all
//! threads exit.
//!
//! Shutdown starts by closing the inbox. The Raft thread then rejects the remaining inputs,
//! completes the pending requests and joins the other threads. Callers that are waiting for the
//! shutdown itself are notified last.

use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use little_raft_core::Input;

use super::Runtime;
use super::queue::Rejected;
use super::reject::reject;
use crate::clock;
use crate::repair::Corruption;
use little_raft_engine::EngineInput;
use little_raft_engine::error::StopReason;
use little_raft_engine::event::{Event, Repair};
use little_raft_engine::pending::{self, Pending};
use little_raft_engine::raw::RawStateMachine;

/// The maximum time that a stopping leader waits for a leadership transfer. The wait is limited
/// because there may be no replica that can take over.
const TRANSFER_MAX: Duration = Duration::from_millis(500);
/// The polling interval during a leadership transfer.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl<M: RawStateMachine> Runtime<M> {
    /// Starts a graceful shutdown or interrupts the repair. Resolves once all resources are
    /// released.
    pub(crate) fn stop(&self) -> Pending<(), StopReason> {
        self.settings.stopping.cancel();
        let election = self.status.get().timing.election;
        let stop_by = clock::monotonic() + election.min(TRANSFER_MAX).as_nanos() as u64;
        if self.stop_by.set(stop_by).is_ok() {
            // Transfer leadership first, so that the followers do not have to wait for an election
            // timeout.
            let input = Input::TransferLeadership(None);
            self.inbox.push(EngineInput::Raft(input));
        }
        self.stopped.wait()
    }

    /// Transfers leadership before the replica stops because of a failure outside the Raft
    /// algorithm. Blocks until this replica is no longer the leader, for at most [`TRANSFER_MAX`].
    pub(super) fn transfer_leadership_and_wait(&self) {
        let leads = || self.status.get().has_successor();
        if leads() {
            let transfer = Input::TransferLeadership(None);
            self.inbox.push(EngineInput::Raft(transfer));
        }
        let end = Instant::now() + TRANSFER_MAX;
        while leads() && Instant::now() < end {
            thread::sleep(TRANSFER_POLL_INTERVAL);
        }
    }

    /// Returns the shutdown deadline, or `None` if no stop has been requested.
    pub(super) fn stop_by(&self) -> Option<u64> {
        self.stop_by.get().copied()
    }

    /// Returns `true` if a stop has been requested and the replica no longer needs to wait for a
    /// leadership transfer.
    pub(super) fn is_stop_due(&self) -> bool {
        self.stop_by().is_some_and(|stop_by| {
            clock::monotonic() >= stop_by || !self.status.get().has_successor()
        })
    }

    /// Completes the shutdown, once the storage and the transport are released.
    pub(crate) fn finish(&self, reason: StopReason) {
        if self.status.stopped(reason.clone()) {
            self.observer.emit(&Event::Stopped(reason));
        }
        self.reject_queued();
        let failure = self.status.stop_reason().filter(StopReason::is_failure);
        self.stopped.set(failure.map_or(Ok(()), Err));
    }

    /// Rejects the requests that are waiting for an engine that has not started.
    pub(crate) fn reject_queued(&self) {
        self.guard(|| {
            self.inbox.close();
            self.reject_inputs([]);
            self.end_workers();
            Ok(())
        });
    }

    /// Ends the engine, without waiting for it. A repair follows if the reason is corruption. Only
    /// the first reason is recorded.
    pub(crate) fn fail(&self, reason: StopReason) {
        let corruption = Corruption::of(&reason).filter(|_| self.settings.healing.is_some());
        let repair = corruption.map(|it| Repair::new(it.to_string(), SystemTime::now()));
        let is_final = repair.is_none();
        let is_first = self.status.engine_ended(reason.clone(), repair);
        self.inbox.close();
        if is_first && is_final {
            self.observer.emit(&Event::Stopped(reason));
        }
    }

    /// Ends the engine if `find` reports corruption in the current state machine.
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
        self.apply
            .push(little_raft_engine::ApplyWork::Export(Box::new(check)));
    }

    /// Rejects the inputs in `waiting` and in the inbox.
    pub(super) fn reject_inputs(&self, waiting: impl IntoIterator<Item = EngineInput<M>>) {
        for input in waiting.into_iter().chain(self.inbox.drain()) {
            reject(Rejected::Closed(input), &self.status);
        }
    }

    /// Cancels all work, and joins the worker threads.
    pub(super) fn end_workers(&self) {
        self.cancellation.cancel();
        self.log.close();

        self.apply.close();
        self.downloads.close();
        // A worker thread may spawn another worker thread before it exits, so loop until none
        // remain.
        while let Some(worker) = { lock(&self.workers).pop() } {
            let _ = worker.join();
        }
        // If the apply thread has failed, work may remain in its queue. Discarding that work
        // reports an unknown outcome to the callers.
        self.discard(self.apply.drain());
    }

    /// Runs `body` as a part of the replica. An error or a panic ends the engine.
    pub(super) fn guard(&self, body: impl FnOnce() -> Result<(), StopReason>) {
        pending::set_replica_thread(true);
        match catch_unwind(AssertUnwindSafe(body)) {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => self.fail(reason),
            Err(panic) => self.fail(panicked(&*panic)),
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
        let worker = thread.spawn(move || runtime.guard(|| body(&runtime)))?;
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
