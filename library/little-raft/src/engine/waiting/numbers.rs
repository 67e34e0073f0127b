//! The numbers that a replica gives to its proposals and questions.

use little_raft_core::proposer_of;

/// Gives rising numbers that no other replica and no other start uses. The upper half is the proposer, and the lower half counts.
pub struct Numbers {
    last: u64,
}

impl Numbers {
    /// Returns two sources with different proposers. `random` must come from the system: a copied or wiped disk then repeats no number.
    pub fn pair(random: u32) -> (Self, Self) {
        let first = u64::from(random >> 1) << 32;
        (
            Self { last: first },
            Self {
                last: first + (1 << 62),
            },
        )
    }

    /// Returns the next number. If the lower half overflows, the next proposer begins.
    pub fn take(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Whether the next number has the same proposer as this one.
    pub fn continues(&self, number: u64) -> bool {
        proposer_of(self.last + 1) == proposer_of(number)
    }

    /// Goes on with the next proposer, because the leader has refused the proposer of this number.
    pub fn leave(&mut self, number: u64) {
        if self.continues(number) {
            self.last |= u64::from(u32::MAX);
        }
    }
}
