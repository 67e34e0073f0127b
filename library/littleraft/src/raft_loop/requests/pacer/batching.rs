//! Group commit (thesis §10.2.2): a replica collects commands until the callers of its previous
//! batch have returned.
//!
//! Sending each command as it arrives would cost messages, fsyncs and thread wakeups, and it would
//! still wait for the current fsync. If the next batch started as soon as the previous one is
//! committed, callers that propose again after each response would form two groups, and each write
//! would wait for two commits. Like PostgreSQL's `commit_delay`, the wait is therefore a little
//! longer, unless recent waits were in vain. Commands never wait on an idle replica.
//!
//! A batch waits for at most twice the time of a sync, so batches overlap on a slow network.

use std::time::Duration;

use littleraft_core::Instant;

/// The maximum time between two batches, so that a stalled disk does not hold up commands.
const DELAY_MAX: Duration = Duration::from_millis(5);
/// The number of commands at which a batch is full, because overlapping batches are then faster.
const COMMANDS_MAX: usize = 256;
/// The maximum number of batches between two attempts to wait for the callers.
const SKIPS_MAX: u32 = 63;
/// The size above which a command gains more from pipelining than from batching.
pub(crate) const COMMAND_BYTES_MAX: usize = 4 << 10;

/// Decides when the next batch starts: at a number of commands, or at a deadline.
#[derive(Default)]
pub(super) struct BatchTimer {
    started_at: Instant,
    deadline: Instant,
    /// The number of callers that the next batch waits for, once the previous one is committed.
    callers: Option<usize>,
    /// The number of batches that will not wait for their callers, now and after the next failure.
    skips: u32,
    next_skips: u32,
}

impl BatchTimer {
    /// Records that a batch of `count` commands starts.
    pub(super) fn start(&mut self, now: Instant, count: usize) {
        match self.callers.take() {
            Some(callers) if count < callers => {
                self.skips = self.next_skips;
                self.next_skips = SKIPS_MAX.min(2 * self.next_skips + 1);
            }
            Some(2..) => self.next_skips = self.next_skips * 3 / 4,
            _ => {}
        }
        self.started_at = now;
        self.deadline = now + DELAY_MAX;
    }

    /// Records that the previous batch is durable here. The other replicas get as much time again.
    pub(super) fn record_sync(&mut self, now: Instant) {
        if self.callers.is_none() {
            self.deadline = self.deadline.min(now + (now - self.started_at));
        }
    }

    /// Records that the previous batch is committed, and the number of its and the next commands.
    /// Their `callers` get half of that batch's time to return.
    pub(super) fn record_commit(&mut self, now: Instant, callers: usize) {
        self.callers = Some(if self.skips == 0 { callers.min(COMMANDS_MAX) } else { 0 });
        self.skips = self.skips.saturating_sub(1);
        self.deadline = now + (now.min(self.deadline) - self.started_at) / 2;
    }

    /// Makes the next batch due.
    pub(super) fn end(&mut self) {
        self.callers = Some(0);
    }

    /// Returns the time until which a batch of `count` commands may grow, or `None` if it is due.
    pub(super) fn open_until(&self, now: Instant, count: usize) -> Option<Instant> {
        let is_open = now < self.deadline && count < self.callers.unwrap_or(COMMANDS_MAX);
        is_open.then_some(self.deadline)
    }

    /// Returns whether the previous batch is in flight, so that a new command would not end the wait.
    pub(super) fn is_in_flight(&self) -> bool {
        self.callers.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(nanos: u64) -> Instant {
        Instant::from_nanos(nanos)
    }

    fn started_at(now: Instant) -> BatchTimer {
        let mut batch = BatchTimer::default();
        batch.start(now, 1);
        batch
    }

    #[test]
    fn stalled_disk_delays_proposals_only_briefly() {
        let batch = started_at(at(1000));
        let deadline = at(1000) + DELAY_MAX;
        assert_eq!(batch.open_until(at(2000), 1), Some(deadline));
        assert_eq!(batch.open_until(deadline, 1), None);
    }

    #[test]
    fn slow_network_delays_proposals_by_at_most_two_syncs() {
        let mut batch = started_at(at(1000));
        batch.record_sync(at(1100));
        batch.record_sync(at(1150));
        assert_eq!(batch.open_until(at(1150), 1), Some(at(1200)));
        batch.record_commit(at(9000), 8);
        assert_eq!(batch.open_until(at(9000), 1), Some(at(9100)));
    }

    #[test]
    fn full_batch_is_due() {
        let batch = started_at(at(1000));
        assert!(batch.open_until(at(1000), COMMANDS_MAX - 1).is_some());
        assert_eq!(batch.open_until(at(1000), COMMANDS_MAX), None);
    }

    #[test]
    fn batch_waits_only_for_missing_callers() {
        let mut batch = started_at(at(1000));
        batch.record_commit(at(1100), 8);
        assert_eq!(batch.open_until(at(1100), 7), Some(at(1150)));
        assert_eq!(batch.open_until(at(1100), 8), None);
        assert_eq!(batch.open_until(at(1150), 7), None);
    }

    #[test]
    fn callers_that_never_return_are_rarely_awaited() {
        let mut batch = BatchTimer::default();
        let waits = (0..1000).filter(|round| {
            batch.start(at(100 * round), 4);
            batch.record_commit(at(100 * round + 50), 8);
            batch.open_until(at(100 * round + 50), 4).is_some()
        });
        assert!((15..25).contains(&waits.count()));
    }
}
