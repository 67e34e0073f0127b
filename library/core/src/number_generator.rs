//! Numbers for proposals and other requests.

use crate::prefix_of;

/// A generator of numbers for [`Input::Propose`](crate::Input::Propose) and other requests.
///
/// The upper 32 bits of a number are a prefix, and the lower 32 bits are a counter. If two
/// processes choose the same prefix, the leader rejects the proposals of the second process.
#[derive(Debug)]
pub struct NumberGenerator {
    last: u64,
}

impl NumberGenerator {
    /// Creates a generator. `prefix` must be random, and must not come from stored state, because
    /// a disk may be copied or wiped.
    pub fn new(prefix: u32) -> Self {
        Self { last: u64::from(prefix) << 32 }
    }

    /// Returns the next number. When the counter overflows, the prefix advances.
    pub fn take(&mut self) -> u64 {
        self.last = self.peek();
        self.last
    }

    /// Returns whether the next number has the same prefix as `number`.
    pub fn has_same_prefix(&self, number: u64) -> bool {
        prefix_of(self.peek()) == prefix_of(number)
    }

    /// Advances to the next prefix, because the leader has rejected the prefix of `number`.
    pub fn change_prefix(&mut self, number: u64) {
        if self.has_same_prefix(number) {
            self.last |= u64::from(u32::MAX);
        }
    }

    /// Skips zero, which marks the entries that have no proposal.
    fn peek(&self) -> u64 {
        self.last.checked_add(1).unwrap_or(1)
    }
}
