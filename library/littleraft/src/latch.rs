//! An outcome that any number of callers can wait for.

use std::sync::{Mutex, OnceLock, PoisonError};

use littleraft_engine::pending::{Abandoned, Pending, Responder};

pub(crate) struct Latch<E: Abandoned> {
    outcome: OnceLock<Result<(), E>>,
    waiters: Mutex<Vec<Responder<(), E>>>,
}

impl<E: Abandoned + Clone> Latch<E> {
    pub(crate) fn new() -> Self {
        Self {
            outcome: OnceLock::new(),
            waiters: Mutex::default(),
        }
    }

    pub(crate) fn wait(&self) -> Pending<(), E> {
        let (responder, pending) = Responder::new();
        let mut waiters = self.waiters.lock().unwrap_or_else(PoisonError::into_inner);
        waiters.retain(Responder::is_awaited);
        match self.outcome.get() {
            Some(outcome) => responder.send(outcome.clone()),
            None => waiters.push(responder),
        }
        pending
    }

    /// Completes all waits. Only the first outcome counts.
    pub(crate) fn set(&self, outcome: Result<(), E>) {
        let outcome = self.outcome.get_or_init(|| outcome);
        let waiters =
            std::mem::take(&mut *self.waiters.lock().unwrap_or_else(PoisonError::into_inner));
        for waiter in waiters {
            waiter.send(outcome.clone());
        }
    }
}
