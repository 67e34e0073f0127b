//! The numbers that a replica gives to its proposals and questions.

use little_raft_core::prefix_of;

/// Gives rising numbers. The upper half is a random prefix, and the lower half counts. If two processes draw the same prefix, the leader
/// refuses the second.
pub struct Numbers {
    last: u64,
}

impl Numbers {
    /// Returns two sources with different prefixes. `random` must come from the system, because a disk may be copied or wiped.
    pub fn pair(random: u32) -> (Self, Self) {
        let first = u64::from(random >> 1) << 32;
        (
            Self { last: first },
            Self {
                last: first + (1 << 62),
            },
        )
    }

    /// Returns the next number. If the lower half overflows, the next prefix begins.
    pub fn take(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Whether the next number has the same prefix as this one.
    pub fn has_same_prefix(&self, number: u64) -> bool {
        prefix_of(self.last + 1) == prefix_of(number)
    }

    /// Goes on with the next prefix, because the leader has refused the prefix of this number.
    pub fn change_prefix(&mut self, number: u64) {
        if self.has_same_prefix(number) {
            self.last |= u64::from(u32::MAX);
        }
    }
}
