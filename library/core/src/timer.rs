//! A timer on the monotonic clock.

/// A deadline on the monotonic clock, or `None` if the timer is stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Timer(pub(crate) Option<u64>);

impl Timer {
    /// Delays the timer if it is running.
    pub(crate) fn postpone(&mut self, delay: u64) {
        self.0 = self.0.map(|deadline| deadline + delay);
    }

    pub(crate) fn start(&mut self, deadline: u64) {
        self.0 = Some(deadline);
    }

    /// Starts the timer, unless it already has an earlier deadline.
    pub(crate) fn start_no_later_than(&mut self, deadline: u64) {
        self.start(self.0.map_or(deadline, |current| current.min(deadline)));
    }

    pub(crate) fn stop(&mut self) {
        self.0 = None;
    }

    pub(crate) fn is_due(self, now: u64) -> bool {
        self.0.is_some_and(|deadline| deadline <= now)
    }
}
