//! The end of a replica, asked for or not: everybody who waits is answered, and every thread is gone.
//!
//! To end a replica is to close its inbox. The raft thread sees that, refuses the inputs that are left, lets the other threads
//! finish, and answers all who still wait. The last are those who wait for the end itself.

use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use little_raft_core::Input;

use super::queue::Refused;
use super::{Runtime, refuse};
use crate::clock;
use little_raft_engine::EngineInput;
use little_raft_engine::error::StopReason;
use little_raft_engine::event::Event;
use little_raft_engine::pending::{self, Answer, Pending};
use little_raft_engine::raw::RawStateMachine;

/// How long a leader that stops waits at most for its successor: there may be none left.
const TRANSFER_MAX: Duration = Duration::from_millis(500);
/// The time between two looks at whether the successor has taken over.
const TRANSFER_LOOK: Duration = Duration::from_millis(5);

/// The end of a replica, and those who wait for it.
pub(super) struct End {
    /// `None` once all threads are gone.
    waiting: Mutex<Option<Vec<Answer<(), StopReason>>>>,
    /// When the replica ends, whoever leads by then. `u64::MAX` as long as nobody has asked it to stop.
    stop_by: AtomicU64,
}

impl Default for End {
    fn default() -> Self {
        Self {
            waiting: Mutex::new(Some(Vec::new())),
            stop_by: u64::MAX.into(),
        }
    }
}

impl<M: RawStateMachine> Runtime<M> {
    /// Resolves once all threads are gone, and the storage and the state machine are dropped.
    pub(crate) fn when_ended(&self) -> Pending<(), StopReason> {
        let (answer, pending) = Answer::new();
        let mut waiting = lock(&self.end.waiting);
        if let Some(waiting) = &mut *waiting {
            waiting.push(answer);
        } else {
            drop(waiting);
            answer.send(self.how_it_ended());
        }
        pending
    }

    /// Begins an orderly stop.
    pub(crate) fn stop(&self) {
        let election = self.status.get().timing.election;
        let stop_by = clock::monotonic() + election.min(TRANSFER_MAX).as_nanos() as u64;
        let before = self.end.stop_by.fetch_min(stop_by, Ordering::AcqRel);
        if before == u64::MAX {
            // A leader that stops transfers leadership first, so that nobody has to find out that it is gone.
            let input = Input::TransferLeadership(None);
            self.inbox.push(EngineInput::Raft(input));
        }
    }

    /// Transfers leadership before a failure that leaves the algorithm working. Blocks until this replica leads no more, for
    /// [`TRANSFER_MAX`] at most.
    pub(super) fn hand_over(&self) {
        let leads = || self.status.get().has_successor();
        if leads() {
            let transfer = Input::TransferLeadership(None);
            self.inbox.push(EngineInput::Raft(transfer));
        }
        let end = Instant::now() + TRANSFER_MAX;
        while leads() && Instant::now() < end {
            thread::sleep(TRANSFER_LOOK);
        }
    }

    /// When the replica ends at the latest, if it was asked to stop.
    pub(super) fn stop_by(&self) -> u64 {
        self.end.stop_by.load(Ordering::Acquire)
    }

    /// Whether the replica was asked to stop, and need not wait for a successor any more.
    pub(super) fn is_stop_due(&self) -> bool {
        let stop_by = self.stop_by();
        let is_asked = stop_by < u64::MAX;
        is_asked && (clock::monotonic() >= stop_by || !self.status.get().has_successor())
    }

    /// All threads are gone, and the storage and the cluster are released.
    pub(super) fn ended(&self) {
        let waiting = lock(&self.end.waiting).take();
        for answer in waiting.into_iter().flatten() {
            answer.send(self.how_it_ended());
        }
    }

    pub(crate) fn how_it_ended(&self) -> Result<(), StopReason> {
        let failure = self.status.stop_reason().filter(StopReason::is_failure);
        failure.map_or(Ok(()), Err)
    }

    /// Begins the end, for this reason, and does not wait for it. The first reason counts.
    pub(super) fn fail(&self, reason: StopReason) {
        let repair = self.repair_for(&reason);
        let is_final = repair.is_none();
        let is_first = self.status.stopped(reason.clone(), repair);
        self.inbox.close();
        if is_first && is_final {
            self.report_stop(reason);
        }
    }

    pub(super) fn report_stop(&self, reason: StopReason) {
        // The user's part may panic. The replica ends in order all the same.
        let tell = || self.observer.tell(&Event::Stopped(reason));
        drop(catch_unwind(AssertUnwindSafe(tell)));
    }

    pub(super) fn refuse_inputs(&self) {
        for input in self.inbox.drain() {
            refuse(Refused::Closed(input), &self.status);
        }
    }

    /// Lets all threads but the raft thread finish, and waits for them.
    pub(super) fn end_workers(&self) {
        self.cancellation.cancel();
        self.log.close();
        self.files.close();
        self.record.close();
        self.mark.close();
        self.scrub.close();
        self.apply.close();
        self.downloads.close();
        // One may start another before it ends.
        while let Some(worker) = { lock(&self.workers).pop() } {
            let _ = worker.join();
        }
        // Dropping the work that a failed applier left answers its users that the outcome is unknown.
        self.discard(self.apply.drain());
    }

    /// Starts a thread for a part that not all replicas have.
    pub(super) fn spawn_for<T: Send + 'static>(
        self: &Arc<Self>,
        name: &str,
        part: Option<T>,
        body: fn(&Self, T) -> Result<(), StopReason>,
    ) -> io::Result<()> {
        part.map_or(Ok(()), |part| self.spawn(name, move |runtime| body(runtime, part)))
    }

    /// Starts a thread of this replica. An error or a panic of its body stops the replica.
    pub(super) fn spawn(
        self: &Arc<Self>,
        name: &str,
        body: impl FnOnce(&Arc<Self>) -> Result<(), StopReason> + Send + 'static,
    ) -> io::Result<()> {
        let runtime = self.clone();
        let worker = thread::Builder::new().name(name.into()).spawn(move || {
            pending::enter_replica_thread();
            match catch_unwind(AssertUnwindSafe(|| body(&runtime))) {
                Ok(Ok(())) => {}
                Ok(Err(reason)) => runtime.fail(reason),
                Err(panic) => runtime.fail(panicked(&*panic)),
            }
        })?;
        let mut workers = lock(&self.workers);
        workers.retain(|worker| !worker.is_finished());
        workers.push(worker);
        Ok(())
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The reason that a panic gives.
pub(crate) fn panicked(panic: &(dyn Any + Send)) -> StopReason {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    StopReason::Panic(text.unwrap_or("of no text").into())
}
