//! The work that a restart would have to repeat.

use std::ops::AddAssign;
use std::time::Duration;

/// The time of applying entries after which the state is made durable, regardless of their size.
pub(super) const REPLAY_TIME_MAX: Duration = Duration::from_secs(5);

/// What it would cost to apply some entries again: their number, their size and their time.
#[derive(Clone, Copy, Default)]
pub(super) struct ReplayCost {
    pub(super) entries: u64,
    pub(super) bytes: usize,
    pub(super) time: Duration,
}

impl AddAssign for ReplayCost {
    fn add_assign(&mut self, other: Self) {
        self.entries += other.entries;
        self.bytes += other.bytes;
        self.time += other.time;
    }
}
