//! Reads that run a closure on the state machine.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::error::ReadError;
use crate::pending::{Responder, Wait};
use crate::requests::reads::ReadTask;

/// A read that runs a closure on the state machine.
pub struct ClosureRead<F, T> {
    /// Receives the state machine and its applied index.
    pub read_fn: F,
    /// Receives the result.
    pub answer: Responder<T, ReadError>,
}

littleraft_core::impl_debug!(ClosureRead<F, T>);

impl<M, T: Send + 'static, F: FnOnce(&M, u64) -> T + Send> ReadTask<M> for ClosureRead<F, T> {
    fn run(self: Box<Self>, machine: &M, applied: u64) {
        let Self { read_fn, answer } = *self;
        // A panic in the caller's closure only fails this read.
        let seen = catch_unwind(AssertUnwindSafe(|| read_fn(machine, applied)));
        answer.send(seen.map_err(|_| ReadError::Panicked));
    }

    fn fail(self: Box<Self>, error: ReadError) {
        self.answer.send(Err(error));
    }

    fn wait(&self) -> &dyn Wait<ReadError> {
        &self.answer
    }
}
