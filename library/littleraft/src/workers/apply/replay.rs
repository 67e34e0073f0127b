//! The work that a restart would have to repeat.

use std::ops::AddAssign;
use std::time::Duration;

/// The time of applying entries after which the state is made durable, regardless of their size.
pub(super) const REPLAY_TIME_MAX: Duration = Duration::from_secs(5);

/// A number of applied entries, their size, and the time that they took.
#[derive(Clone, Copy, Default)]
pub(super) struct Replay {
    pub(super) entries: u64,
    pub(super) bytes: usize,
    pub(super) time: Duration,
}

impl AddAssign for Replay {
    fn add_assign(&mut self, other: Self) {
        self.entries += other.entries;
        self.bytes += other.bytes;
        self.time += other.time;
    }
}
