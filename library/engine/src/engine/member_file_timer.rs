//! Decides when the driver writes the member file: after each membership change, one write at a
//! time.

use std::time::Duration;

use crate::backoff::Backoff;

/// The delay before a failed write is repeated.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// All times are on the monotonic clock.
pub(super) struct MemberFileTimer {
    /// The latest membership version for which a write was scheduled.
    version: Option<u64>,
    due_at: Option<u64>,
    is_writing: bool,
    backoff: Backoff,
}

impl MemberFileTimer {
    pub(super) fn new() -> Self {
        Self {
            version: None,
            due_at: None,
            is_writing: false,
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
        }
    }

    pub(super) fn deadline(&self) -> Option<u64> {
        self.due_at.filter(|_| !self.is_writing)
    }

    /// Returns whether a write must start now, given the current membership version.
    pub(super) fn poll(&mut self, now: u64, version: u64) -> bool {
        if self.version.replace(version) != Some(version) {
            self.due_at = Some(now);
        }
        let is_due = self.deadline().is_some_and(|at| at <= now);
        if is_due {
            (self.due_at, self.is_writing) = (None, true);
        }
        is_due
    }

    pub(super) fn finished(&mut self, now: u64, is_written: bool) {
        self.is_writing = false;
        if is_written {
            self.backoff.reset();
        } else {
            let delay = self.backoff.advance();
            self.due_at.get_or_insert(now + delay.as_nanos() as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: u64 = 1_000_000;

    #[test]
    fn changes_during_a_write_are_merged_into_one_more_write() {
        let mut timer = MemberFileTimer::new();
        assert!(timer.poll(0, 1));
        assert!(!timer.poll(1, 2) && !timer.poll(2, 3));
        timer.finished(4, true);
        assert!(timer.poll(4, 3));
        timer.finished(5, true);
        assert!(!timer.poll(5, 3));
        assert_eq!(timer.deadline(), None);
    }

    #[test]
    fn failed_write_is_retried_with_backoff() {
        let mut timer = MemberFileTimer::new();
        let mut delay = |is_written| {
            timer.due_at = None;
            timer.finished(0, is_written);
            timer.deadline().map(|at| at / MILLI)
        };
        for expected in [100, 200, 400, 800, 1000] {
            assert_eq!(delay(false), Some(expected));
        }
        assert_eq!([delay(true), delay(false)], [None, Some(100)]);
    }
}
