//! Request numbers for proposals and leader queries.

use littleraft_core::prefix_of;

/// A generator of increasing numbers. The upper 32 bits are a random prefix, and the lower 32 bits
/// are a counter. If two processes choose the same prefix, the leader rejects the proposals of the
/// second process.
pub(crate) struct NumberGenerator {
    last: u64,
}

impl NumberGenerator {
    /// Returns two generators with different prefixes. `random` must come from the operating system
    /// rather than from stored state, because a disk may be copied or wiped.
    pub(crate) fn pair(random: u32) -> (Self, Self) {
        let first = u64::from(random >> 1) << 32;
        (Self { last: first }, Self { last: first + (1 << 62) })
    }

    /// Returns the next number. When the counter overflows, the prefix advances.
    pub(crate) fn take(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Returns whether the next number has the same prefix as `number`.
    pub(crate) fn has_same_prefix(&self, number: u64) -> bool {
        prefix_of(self.last + 1) == prefix_of(number)
    }

    /// Advances to the next prefix, because the leader has rejected the prefix of `number`.
    pub(crate) fn change_prefix(&mut self, number: u64) {
        if self.has_same_prefix(number) {
            self.last |= u64::from(u32::MAX);
        }
    }
}
