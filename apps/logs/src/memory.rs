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
    semaphore: Arc<Semaphore>,
    bytes: usize,
}

/// The memory budget is exhausted.
#[derive(Debug, Error)]
#[error("too many large requests in flight; retry later")]
pub struct BudgetExhausted;

impl MemoryBudget {
    /// Creates an unused budget.
    pub fn new() -> Self {
        Self(Arc::new(Semaphore::new(BUDGET_BYTES)))
    }

    /// Returns an empty permit for a new message.
    pub fn permit(&self) -> MemoryPermit {
        let semaphore = Arc::clone(&self.0);
        MemoryPermit {
            semaphore,
            bytes: 0,
        }
    }
}

impl MemoryPermit {
    /// Acquires `bytes` additional bytes. This method fails instead of waiting, because messages
    /// that each hold part of the budget could otherwise deadlock.
    ///
    /// # Errors
    /// Returns an error if the budget is exhausted.
    pub fn grow(&mut self, bytes: usize) -> Result<(), BudgetExhausted> {
        let needed = counted(self.bytes + bytes) - counted(self.bytes);
        let needed = needed.try_into().map_err(|_| BudgetExhausted)?;
        let permits = self
            .semaphore
            .try_acquire_many(needed)
            .map_err(|_| BudgetExhausted)?;
        permits.forget();
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        self.semaphore.add_permits(counted(self.bytes));
    }
}

fn counted(bytes: usize) -> usize {
    bytes.saturating_sub(FREE_BYTES)
}
