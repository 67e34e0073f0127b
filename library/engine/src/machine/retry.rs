//! Retries the operations of a durable state machine that fail with an I/O error.

use std::io::{self, ErrorKind};

use crate::raw::Fatal;

/// Blocks the apply thread between two attempts.
pub trait Pause: Send + Sync {
    /// Waits after a failed attempt at `index`. Returns `false` if the replica is stopping.
    fn wait(&mut self, index: u64, error: &io::Error) -> bool;
    /// Reports that a retry has succeeded.
    fn resume(&mut self);
}

/// The retry policy. With a [`Pause`], failed operations are retried. Without one, for example
/// during a replay, the first error is returned.
#[derive(Default)]
pub(crate) struct Retry(pub(crate) Option<Box<dyn Pause>>);

impl Retry {
    /// Calls `attempt` repeatedly until it succeeds or fails permanently, or until the replica
    /// stops.
    pub(super) fn run<T>(
        &mut self,
        index: u64,
        is_transient: fn(&io::Error) -> bool,
        mut attempt: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        let mut result = attempt();
        let Some(pause) = self.0.as_mut().filter(|_| result.is_err()) else {
            return result;
        };
        while let Err(error) = &result {
            if !is_transient(error) || !pause.wait(index, error) {
                return result;
            }
            result = attempt();
        }
        pause.resume();
        result
    }
}

/// Returns whether the disk or the user's quota is full.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

/// Returns `true` unless the error indicates corruption, which retrying cannot fix.
pub(super) fn is_not_corruption(error: &io::Error) -> bool {
    error.kind() != ErrorKind::InvalidData
}

/// Returns whether an error from `apply` is retried.
pub(super) fn is_transient(error: &io::Error) -> bool {
    is_not_corruption(error) && !error.get_ref().is_some_and(|it| it.is::<Fatal>())
}
