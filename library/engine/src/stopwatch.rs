//! The times of one command, for those who want to know why it took long.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Tells how far one command has come, and when. `Replica::propose_timed` returns it.
///
/// It can be read at any time, also after the proposal has failed. The first time that is missing then says what it has waited for.
#[derive(Clone, Debug)]
pub struct Stopwatch {
    /// On the monotonic clock.
    begun: u64,
    times: Arc<Mutex<Times>>,
}

/// When a command has passed each step, counted from the call that proposed it. A step that it has not passed has `None`.
///
/// The steps follow each other in this order, and the state machine applies the command after the last one. If the command is lost and
/// proposed again, the times are those of the last attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Times {
    /// A leader was known, and the command left for it.
    pub sent: Option<Duration>,
    /// Its entry was in this replica's log. On the leader, that is the time of `sent`.
    pub appended: Option<Duration>,
    /// Its entry was durable on this replica.
    pub flushed: Option<Duration>,
    /// This replica knew besides that a quorum has the entry durably. If the others were quicker, that is the time of `flushed`.
    pub committed: Option<Duration>,
}

impl Stopwatch {
    /// Starts at this time of the monotonic clock.
    pub fn start(begun: u64) -> Self {
        let times = Arc::default();
        Self { begun, times }
    }

    /// Returns the times so far.
    pub fn times(&self) -> Times {
        *self.lock()
    }

    /// An attempt leaves for the leader. The times of earlier attempts count no more.
    pub(crate) fn sent(&self, now: u64) {
        *self.lock() = Times {
            sent: Some(self.time_at(now)),
            ..Times::default()
        };
    }

    /// The entry is in the log, and may have come further. Each step keeps the time at which it was seen first.
    pub(crate) fn seen(&self, now: u64, is_flushed: bool, is_committed: bool) {
        let (mut times, time) = (self.lock(), self.time_at(now));
        times.appended.get_or_insert(time);
        if is_flushed {
            times.flushed.get_or_insert(time);
        }
        if is_flushed && is_committed {
            times.committed.get_or_insert(time);
        }
    }

    fn time_at(&self, now: u64) -> Duration {
        Duration::from_nanos(now.saturating_sub(self.begun))
    }

    fn lock(&self) -> MutexGuard<'_, Times> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
