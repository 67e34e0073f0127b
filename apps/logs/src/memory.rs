//! The memory budget for in-flight messages.

use std::sync::Arc;

use thiserror::Error;
use tokio::sync::Semaphore;

/// The total size of all in-flight messages.
pub const BUDGET_BYTES: usize = 256 << 20;
/// The number of bytes per message that do not count against the memory budget, so that small
/// messages still succeed when large messages have exhausted the budget.
const FREE_BYTES: usize = 64 << 10;

/// The memory budget that all connections share.
#[derive(Debug)]
pub struct MemoryBudget(Arc<Semaphore>);

/// One message's share of the budget, which is released on drop.
#[derive(Debug)]
pub struct MemoryPermit {
    free: Arc<Semaphore>,
    bytes: usize,
}

/// The memory budget is exhausted.
#[derive(Debug, Error)]
#[error("too many large requests in flight; retry later")]
pub struct Full;

impl MemoryBudget {
    /// Creates an unused budget.
    pub fn new() -> Self {
        Self(Arc::new(Semaphore::new(BUDGET_BYTES)))
    }

    /// Returns an empty permit for a new message.
    pub fn permit(&self) -> MemoryPermit {
        let free = Arc::clone(&self.0);
        MemoryPermit { free, bytes: 0 }
    }
}

impl MemoryPermit {
    /// Acquires `more` additional bytes. This method fails instead of waiting, because messages
    /// that each hold part of the budget could otherwise deadlock.
    ///
    /// # Errors
    /// Returns an error if the budget is exhausted.
    pub fn grow(&mut self, more: usize) -> Result<(), Full> {
        let needed = counted(self.bytes + more) - counted(self.bytes);
        let needed = needed.try_into().map_err(|_| Full)?;
        let taken = self.free.try_acquire_many(needed).map_err(|_| Full)?;
        taken.forget();
        self.bytes += more;
        Ok(())
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        self.free.add_permits(counted(self.bytes));
    }
}

fn counted(bytes: usize) -> usize {
    bytes.saturating_sub(FREE_BYTES)
}
