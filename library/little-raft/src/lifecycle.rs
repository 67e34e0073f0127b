//! The state that is shared between a replica's handles and its supervisor
//! (`builder/supervisor.rs`).

use std::borrow::Cow;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use little_raft_engine::error::StopReason;
use little_raft_engine::pending::{Answer, Pending};
use little_raft_engine::raw::RawStateMachine;

use crate::heal::Interrupt;
use crate::runtime::Runtime;

/// The current runtime of a replica, and the state of its shutdown. A repair replaces the runtime.
pub(crate) struct Lifecycle<M: RawStateMachine> {
    /// The initial runtime. It is stored separately so that it can be accessed without a lock,
    /// because most replicas are never repaired.
    first: Arc<Runtime<M>>,
    latest: OnceLock<Mutex<Arc<Runtime<M>>>>,
    /// Set when a stop is requested.
    interrupt: Interrupt,
    /// The pending `stop` calls, or `None` once all resources are released.
    waiters: Mutex<Option<Vec<Answer<(), StopReason>>>>,
}

impl<M: RawStateMachine> Lifecycle<M> {
    pub(crate) fn new(first: Arc<Runtime<M>>, interrupt: Interrupt) -> Self {
        Self {
            first,
            latest: OnceLock::new(),
            interrupt,
            waiters: Mutex::new(Some(Vec::new())),
        }
    }

    /// Returns the current runtime. During a repair, this method returns the old runtime, which has
    /// already stopped.
    pub(crate) fn runtime(&self) -> Cow<'_, Arc<Runtime<M>>> {
        match self.latest.get() {
            None => Cow::Borrowed(&self.first),
            Some(latest) => Cow::Owned(lock(latest).clone()),
        }
    }

    /// Switches to a new runtime after a repair.
    pub(crate) fn replace(&self, next: &Arc<Runtime<M>>) {
        let previous = self.runtime().into_owned();
        next.status.continue_revisions(&previous.status);
        *lock(self.latest.get_or_init(|| Mutex::new(next.clone()))) = next.clone();
        previous.status.forward_to(&next.status);
        // Forward the status of the first runtime directly to the status of the newest runtime.
        // Otherwise, the chain of successors would keep the status of every intermediate runtime
        // alive.
        self.first.status.forward_to(&next.status);
        // A concurrent call to `stop` may have stopped only the previous runtime.
        if self.interrupt.is_set() {
            next.stop();
        }
    }

    /// Stops the runtime or interrupts the repair, and resolves after [`Self::finish`].
    pub(crate) fn stop(&self) -> Pending<(), StopReason> {
        self.interrupt.set();
        self.runtime().stop();
        let (answer, pending) = Answer::new();
        let mut waiters = lock(&self.waiters);
        if let Some(waiters) = &mut *waiters {
            waiters.push(answer);
        } else {
            drop(waiters);
            answer.send(self.runtime().stop_result());
        }
        pending
    }

    /// Reports that the replica has stopped permanently and released all its resources.
    pub(crate) fn finish(&self) {
        let waiters = lock(&self.waiters).take();
        for answer in waiters.into_iter().flatten() {
            answer.send(self.runtime().stop_result());
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
