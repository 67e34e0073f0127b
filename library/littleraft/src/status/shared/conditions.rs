//! Lets callers wait for a status that satisfies a condition.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::SharedStatus;
use crate::error::{FatalCause, StopReason};
use crate::runtime::pending::{Pending, Responder};
use crate::status::types::Status;

/// A callback that checks a status on behalf of a waiting caller, and returns `true` when the wait
/// is over.
pub(super) type Condition = Box<dyn FnMut(&Status) -> bool + Send>;

impl SharedStatus {
    /// Resolves with the first `Some` that `find` returns for a status, or with the stop reason.
    pub(crate) fn when<T: Send + 'static>(
        &self,
        mut find: impl FnMut(&Status) -> Option<T> + Send + 'static,
    ) -> Pending<T, StopReason> {
        let (responder, pending) = Responder::new();
        let mut responder = Some(responder);
        let condition = move |status: &Status| {
            let stopped = || status.stopped.clone().map(Err);
            let found = catch_unwind(AssertUnwindSafe(|| find(status)));
            let found = found.map_err(|_| FatalCause::Panic("in a status condition".into()).into());
            let Some(outcome) = found.transpose().or_else(stopped) else {
                return !responder.as_ref().is_some_and(Responder::is_awaited);
            };
            if let Some(responder) = responder.take() {
                responder.send(outcome);
            }
            true
        };
        self.check(vec![Box::new(condition)]);
        pending
    }

    pub(super) fn evaluate_conditions(&self) {
        let mut inner = self.lock();
        inner.updates += 1;
        let conditions = std::mem::take(&mut inner.conditions);
        drop(inner);
        self.check(conditions);
    }

    /// Evaluates the conditions, and stores those that are not yet satisfied.
    ///
    /// The conditions are user code, so they run without the lock. If the status is updated while
    /// they are running, the conditions are evaluated again, because there may be no later update
    /// to trigger another evaluation.
    fn check(&self, mut conditions: Vec<Condition>) {
        let mut seen = None;
        while !conditions.is_empty() {
            let mut inner = self.lock();
            if seen == Some(inner.updates) {
                return inner.conditions.append(&mut conditions);
            }
            seen = Some(inner.updates);
            let status = inner.get();
            drop(inner);
            conditions.retain_mut(|is_over| !is_over(&status));
        }
    }
}
