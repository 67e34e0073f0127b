//! Lets concurrent linearizable reads share one request to the replica.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot::{self, Sender};
use tokio::task::yield_now;
use tonic::Status;

use crate::status::stopped;

type Outcome = Result<(), Status>;

/// A barrier that reads pass in groups.
#[derive(Clone, Default)]
pub struct ReadBarrier {
    /// The next group. Invariant: its confirmation has not started, because an earlier confirmation
    /// could miss a write that was acknowledged before the read (thesis §6.4).
    pending: Arc<Mutex<Vec<Sender<Outcome>>>>,
}

impl ReadBarrier {
    /// Returns the outcome of a confirmation that starts after this call. The `confirm` of the
    /// first read in a group runs in a separate task, so canceling that read does not affect the
    /// others.
    pub fn pass<F>(&self, confirm: F) -> impl Future<Output = Outcome> + use<F>
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let (sender, outcome) = oneshot::channel();
        let mut pending = self.pending.lock();
        pending.push(sender);
        if pending.len() == 1 {
            drop(pending);
            tokio::spawn(self.clone().confirm_group(confirm));
        }
        async { outcome.await.unwrap_or_else(|_| Err(stopped())) }
    }

    async fn confirm_group(self, confirm: impl Future<Output = Outcome>) {
        // Let the other runnable requests join the group.
        yield_now().await;
        let group = std::mem::take(&mut *self.pending.lock());
        let outcome = confirm.await;
        for read in group {
            // Sending fails only if the read was canceled.
            let _ = read.send(outcome.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn group_shares_an_outcome_even_if_its_first_read_is_canceled() {
        let barrier = ReadBarrier::default();
        drop(barrier.pass(ready(Ok(()))));
        assert!(barrier.pass(ready(Err(stopped()))).await.is_ok());
    }

    #[tokio::test]
    async fn read_does_not_join_a_confirmation_that_has_started() {
        let barrier = ReadBarrier::default();
        let (start, started) = oneshot::channel();
        let (finish, finished) = oneshot::channel();
        let early = barrier.pass(async {
            start.send(()).unwrap();
            finished.await.unwrap()
        });
        started.await.unwrap();
        let late = barrier.pass(ready(Err(stopped())));
        finish.send(Ok(())).unwrap();
        assert!(early.await.is_ok());
        assert!(late.await.is_err());
    }
}
