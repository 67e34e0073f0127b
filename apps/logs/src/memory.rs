//! The memory for messages that have begun to arrive, and are not answered yet.

use std::sync::Arc;

use thiserror::Error;
use tokio::sync::Semaphore;

/// The bytes of all such messages together.
pub const BUDGET_BYTES: usize = 256 << 20;
/// The bytes of each message that don't count. Small messages get through while large ones use up the budget.
const FREE_BYTES: usize = 64 << 10;

/// The memory that all connections share.
#[derive(Debug)]
pub struct MemoryBudget(Arc<Semaphore>);

/// The part of the budget that one message has. It is free again when this is dropped.
#[derive(Debug)]
pub struct MemoryPermit {
    free: Arc<Semaphore>,
    bytes: usize,
}

/// The budget has no memory left for a message.
#[derive(Debug, Error)]
#[error("too many large messages are under way: send this one again later")]
pub struct Full;

impl MemoryBudget {
    /// Returns an unused budget.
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
    /// Takes more of the budget. It doesn't wait: messages that each hold a part could wait for each other for ever.
    ///
    /// # Errors
    /// If the budget is used up.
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
