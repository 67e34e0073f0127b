//! Lets concurrent linearizable reads share one request to the replica.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::OnceCell;
use tokio::task::yield_now;
use tonic::Status;

/// The outcome that a group of reads shares.
type Outcome = Arc<OnceCell<Result<(), Status>>>;

/// A barrier that reads pass in groups.
#[derive(Default)]
pub struct ReadBarrier {
    /// The group that new reads join. Invariant: its confirmation has not started, because an
    /// earlier confirmation could miss a write that was acknowledged before the read (thesis §6.4).
    open: Mutex<Outcome>,
}

impl ReadBarrier {
    /// Returns the outcome of a confirmation that starts after this call. One caller in each group
    /// runs its `confirm`. If that caller is canceled, another one takes over.
    pub async fn pass(
        &self,
        confirm: impl Future<Output = Result<(), Status>>,
    ) -> Result<(), Status> {
        let group = self.open().clone();
        let outcome = group.get_or_init(|| async {
            // Let the other runnable requests join the group.
            yield_now().await;
            *self.open() = Outcome::default();
            confirm.await
        });
        outcome.await.clone()
    }

    fn open(&self) -> MutexGuard<'_, Outcome> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    /// Polls a read until it has finished or is waiting for a confirmation.
    fn advance<F: Future + Unpin>(read: &mut F) -> Option<F::Output> {
        (0..2).find_map(|_| (&mut *read).now_or_never())
    }

    #[test]
    fn concurrent_reads_share_an_outcome() {
        let barrier = ReadBarrier::default();
        let first = barrier.pass(ready(Err(Status::unavailable("no leader"))));
        let mut both = Box::pin(futures_util::future::join(first, barrier.pass(pending())));
        assert!(matches!(advance(&mut both), Some((Err(_), Err(_)))));
    }

    #[test]
    fn read_does_not_join_a_confirmation_that_has_started() {
        let barrier = ReadBarrier::default();
        let mut early = Box::pin(barrier.pass(pending()));
        assert!(advance(&mut early).is_none());
        let mut late = Box::pin(barrier.pass(ready(Ok(()))));
        assert!(matches!(advance(&mut late), Some(Ok(()))));
    }

    #[test]
    fn canceled_read_does_not_block_its_group() {
        let barrier = ReadBarrier::default();
        let mut first = Box::pin(barrier.pass(pending()));
        let mut second = Box::pin(barrier.pass(ready(Ok(()))));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(advance(&mut second).is_none());
        assert!(advance(&mut first).is_none());
        drop(first);
        assert!(matches!(advance(&mut second), Some(Ok(()))));
    }
}
