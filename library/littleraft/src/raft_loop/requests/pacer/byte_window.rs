//! Limits the size of this replica's uncommitted commands to what the cluster commits within a
//! [target](QueueTarget), so that an import does not delay other replicas or other groups.
//!
//! Like TCP Vegas, it attributes the part of a round trip above the lowest one to its own queue.

use std::time::Duration;

use crate::config::tuning::QueueTarget;

/// The variation of a round trip that is tolerated in any case, as a fraction of the lowest one.
const JITTER_DIVISOR: u32 = 4;

pub(super) struct ByteWindow {
    target: QueueTarget,
    bytes: u64,
    lowest_round_trip: Duration,
}

impl ByteWindow {
    pub(super) fn new(target: QueueTarget) -> Self {
        Self { target, bytes: u64::MAX, lowest_round_trip: Duration::MAX }
    }

    /// Forgets the measurements of the previous path.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.target);
    }

    pub(super) fn has_room(&self, uncommitted_bytes: u64) -> bool {
        uncommitted_bytes < self.bytes
    }

    /// Records the time until the commit of the last command in a queue of `queued_bytes`.
    pub(super) fn record_commit(&mut self, round_trip: Duration, queued_bytes: u64) {
        let QueueTarget { delay, min_bytes } = self.target;
        self.lowest_round_trip = self.lowest_round_trip.min(round_trip);
        if queued_bytes >= min_bytes {
            let delay = delay.max(self.lowest_round_trip / JITTER_DIVISOR);
            let rounds = delay.div_duration_f64(round_trip - self.lowest_round_trip);
            self.bytes = ((queued_bytes as f64 * rounds) as u64).max(min_bytes);
        } else if self.bytes == min_bytes {
            // The queue is short, so the path itself has become slower.
            self.bytes = 2 * min_bytes;
            self.lowest_round_trip = round_trip;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN_BYTES: u64 = 1000;

    /// Returns the window after a lone command, and then a queue of four times the minimum.
    fn window_after(lone_millis: u64, queue_millis: u64) -> u64 {
        let target = QueueTarget { delay: Duration::from_millis(2), min_bytes: MIN_BYTES };
        let mut window = ByteWindow::new(target);
        window.record_commit(Duration::from_millis(lone_millis), 1);
        window.record_commit(Duration::from_millis(queue_millis), 4 * MIN_BYTES);
        window.bytes
    }

    #[test]
    fn window_shrinks_until_the_queue_meets_its_target() {
        assert_eq!([2, 5, 100].map(|millis| window_after(1, millis)), [8000, 2000, MIN_BYTES]);
    }

    #[test]
    fn jitter_on_a_long_path_does_not_shrink_the_window() {
        assert_eq!(window_after(100, 125), 4 * MIN_BYTES);
    }
}
