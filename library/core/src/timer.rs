//! A timer on the monotonic clock.

use core::time::Duration;

use crate::Instant;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Timer {
    /// When the timer expires, or `None` if it is stopped.
    pub(crate) deadline: Option<Instant>,
}

impl Timer {
    /// Delays the timer if it is running.
    pub(crate) fn postpone(&mut self, delay: Duration) {
        self.deadline = self.deadline.map(|deadline| deadline + delay);
    }

    pub(crate) fn start(&mut self, deadline: Instant) {
        self.deadline = Some(deadline);
    }

    /// Starts the timer, unless it already has an earlier deadline.
    pub(crate) fn start_no_later_than(&mut self, deadline: Instant) {
        self.start(self.deadline.map_or(deadline, |current| current.min(deadline)));
    }

    pub(crate) fn stop(&mut self) {
        self.deadline = None;
    }

    pub(crate) fn is_due(self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }
}
