//! Decides whether the Raft thread polls for its next wakeup before it parks.
//!
//! With a fast disk and network, waking an idle core is a large part of a write's latency. Polling
//! keeps the core awake, which only pays while commits follow each other without a break. On a busy
//! host, it would give the core to other processes for whole time slices.

use std::time::Duration;

use littleraft_core::Instant;

/// The maximum duration of a short wait, and therefore of polling.
const SHORT_WAIT: Duration = Duration::from_micros(500);
/// The thread polls if at most this many of its last 128 waits were long.
const LONG_WAITS_MAX: u32 = 4;
/// A yield that takes longer shows that another thread needs the core.
const YIELD_MAX: Duration = Duration::from_millis(1);
/// Polling then pauses for this multiple of the lost time, which limits the loss to 1%.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Returns whether the process has several cores, and no CPU quota that polling would use up.
#[cfg(target_os = "linux")]
pub(super) fn has_spare_cores() -> bool {
    let cores = rustix::thread::sched_getaffinity(None).map_or(0, |cores| cores.count() as usize);
    cores > 1 && std::thread::available_parallelism().is_ok_and(|quota| quota.get() >= cores)
}

/// On other systems, a yield can lower the thread's priority, or give away a long time slice.
#[cfg(not(target_os = "linux"))]
pub(super) fn has_spare_cores() -> bool {
    false
}

#[derive(Default)]
pub(super) struct PollPolicy {
    /// One bit for each recent wait, which is set if it was short.
    short_waits: u128,
    paused_until: Instant,
}

impl PollPolicy {
    /// Returns whether a wait that began at `since` should poll.
    pub(super) fn should_poll(&self, since: Instant, now: Instant) -> bool {
        self.short_waits.count_zeros() <= LONG_WAITS_MAX
            && now >= self.paused_until
            && now - since < SHORT_WAIT
    }

    pub(super) fn record_yield(&mut self, since: Instant, now: Instant) {
        if now - since > YIELD_MAX {
            self.paused_until = now + PAUSE_MAX.min(PAUSE_FACTOR * (now - since));
        }
    }

    pub(super) fn record_wait(&mut self, duration: Duration) {
        self.short_waits = self.short_waits << 1 | u128::from(duration < SHORT_WAIT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::ZERO;

    fn after_short_waits(count: u32) -> PollPolicy {
        let mut policy = PollPolicy::default();
        (0..count).for_each(|_| policy.record_wait(SHORT_WAIT / 2));
        policy
    }

    #[test]
    fn polling_is_brief_and_needs_short_waits() {
        assert!(!after_short_waits(100).should_poll(START, START));
        let mut policy = after_short_waits(128);
        assert!(policy.should_poll(START, START));
        assert!(!policy.should_poll(START, START + SHORT_WAIT));
        (0..=LONG_WAITS_MAX).for_each(|_| policy.record_wait(SHORT_WAIT));
        assert!(!policy.should_poll(START, START));
    }

    #[test]
    fn polling_pauses_on_a_busy_host() {
        let mut policy = after_short_waits(128);
        let lost = Duration::from_millis(3);
        policy.record_yield(START, START + lost);
        let (early, late) = (START + 99 * lost, START + 101 * lost);
        assert!(!policy.should_poll(early, early));
        assert!(policy.should_poll(late, late));
    }
}
