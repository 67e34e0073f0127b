//! The memory budget for in-flight messages.

use std::sync::Arc;

use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum total size of all in-flight messages.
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
    permit: OwnedSemaphorePermit,
    /// The size of the message, including the free bytes.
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
        let permit = Arc::clone(&self.0)
            .try_acquire_many_owned(0)
            .expect("semaphore should stay open");
        MemoryPermit { permit, bytes: 0 }
    }
}

impl MemoryPermit {
    /// Acquires `bytes` additional bytes. This method fails instead of waiting, because messages
    /// that each hold part of the budget could otherwise deadlock.
    ///
    /// # Errors
    /// Returns an error if the budget is exhausted.
    pub fn grow(&mut self, bytes: usize) -> Result<(), BudgetExhausted> {
        let needed = (self.bytes + bytes).saturating_sub(FREE_BYTES) - self.permit.num_permits();
        let needed = u32::try_from(needed).map_err(|_| BudgetExhausted)?;
        let additional = Arc::clone(self.permit.semaphore())
            .try_acquire_many_owned(needed)
            .map_err(|_| BudgetExhausted)?;
        self.permit.merge(additional);
        self.bytes += bytes;
        Ok(())
    }
}
