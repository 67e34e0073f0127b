//! Throughput and latency over the last second.

use std::time::{Duration, Instant};

use littleraft::status::Event;
use littleraft_dashboard::frame::ReplicaMetrics;

const SECOND: Duration = Duration::from_secs(1);
/// The maximum number of latency samples per second, which is enough for representative statistics.
const TIMES_MAX: usize = 4096;

/// The samples of the current second, and the statistics of the previous one.
#[derive(Default)]
pub struct Samples {
    started_at: Option<(Instant, u64)>,
    flushes: u64,
    answered: Vec<Duration>,
    before: Option<ReplicaMetrics>,
}

impl Samples {
    /// Records a replica event.
    pub fn on_event(&mut self, event: &Event) {
        self.flushes += u64::from(matches!(event, Event::Synced(_)));
    }

    /// Records the end-to-end latency of a write.
    pub fn answered(&mut self, time: Duration) {
        if self.answered.len() < TIMES_MAX {
            self.answered.push(time);
        }
    }

    /// Returns the statistics of the last full second. `committed` is the current commit index.
    pub fn figures(&mut self, committed: u64) -> Option<ReplicaMetrics> {
        let now = Instant::now();
        let Some((started_at, before)) = self.started_at else {
            self.started_at = Some((now, committed));
            return None;
        };
        let time = now - started_at;
        if time >= SECOND {
            let a_second = |count: u64| count as f64 / time.as_secs_f64();
            let mut answered = std::mem::take(&mut self.answered);
            // Samples are collected only while a dashboard is open, so discard the result after a
            // long gap.
            self.before = (time < 2 * SECOND).then(|| ReplicaMetrics {
                writes: a_second(committed.saturating_sub(before)),
                flushes: a_second(self.flushes),
                median: quantile(&mut answered, 0.5),
                p99: quantile(&mut answered, 0.99),
            });
            (self.flushes, self.started_at) = (0, Some((now, committed)));
        }
        self.before.clone()
    }
}

/// Returns the quantile `part` of the samples in milliseconds, or 0 if there are none.
fn quantile(times: &mut [Duration], part: f64) -> f64 {
    let Some(last) = times.len().checked_sub(1) else {
        return 0.0;
    };
    let at = (last as f64 * part).round() as usize;
    let (_, time, _) = times.select_nth_unstable(at);
    time.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_of_unsorted_samples() {
        let mut times: Vec<Duration> = (0..=100).rev().map(Duration::from_millis).collect();
        assert_eq!(quantile(&mut times, 0.5), 50.0);
        assert_eq!(quantile(&mut times, 0.99), 99.0);
        assert_eq!(quantile(&mut [], 0.5), 0.0);
    }
}
