//! Throughput and sync latency over the last second.

use std::time::{Duration, Instant};

use super::clock::millis;
use crate::frame::ReplicaMetrics;

const SECOND: Duration = Duration::from_secs(1);

/// The samples of the current second, and the statistics of the previous one.
pub struct Throughput {
    /// The start of the current second.
    started_at: Instant,
    /// The index of the last entry that does not count for the current second.
    counted: u64,
    syncs: Vec<Duration>,
    previous: Option<ReplicaMetrics>,
}

impl Throughput {
    /// Starts to count the committed entries after `index`.
    pub fn new(now: Instant, index: u64) -> Self {
        Self { started_at: now, counted: index, syncs: Vec::new(), previous: None }
    }

    /// Adds the latencies of recent syncs, and returns the statistics of the last full second.
    pub fn update(
        &mut self,
        now: Instant,
        committed: u64,
        syncs: Vec<Duration>,
    ) -> Option<ReplicaMetrics> {
        self.syncs.extend(syncs);
        let elapsed = now - self.started_at;
        if elapsed >= SECOND {
            let per_second = |count: f64| count / elapsed.as_secs_f64();
            self.previous = Some(ReplicaMetrics {
                writes: per_second(committed.saturating_sub(self.counted) as f64),
                syncs: per_second(self.syncs.len() as f64),
                median: quantile(&mut self.syncs, 0.5),
                p99: quantile(&mut self.syncs, 0.99),
            });
            self.syncs.clear();
            self.started_at = now;
            self.counted = self.counted.max(committed);
        }
        self.previous.clone()
    }
}

/// Returns a quantile of the samples in milliseconds, or 0 if there are none.
fn quantile(samples: &mut [Duration], fraction: f64) -> f64 {
    let Some(last) = samples.len().checked_sub(1) else {
        return 0.0;
    };
    let index = (last as f64 * fraction).round() as usize;
    millis(*samples.select_nth_unstable(index).1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_earlier_terms_are_not_counted() {
        let start = Instant::now();
        let mut throughput = Throughput::new(start, 1000);
        let writes = [(1, 10), (2, 1005), (3, 1012)].map(|(second, committed)| {
            throughput.update(start + second * SECOND, committed, Vec::new()).unwrap().writes
        });
        assert_eq!(writes, [0.0, 5.0, 7.0]);
    }

    #[test]
    fn quantiles_of_unsorted_samples() {
        let mut times: Vec<Duration> = (0..=100).rev().map(Duration::from_millis).collect();
        assert_eq!(quantile(&mut times, 0.5), 50.0);
        assert_eq!(quantile(&mut times, 0.99), 99.0);
        assert_eq!(quantile(&mut [], 0.5), 0.0);
    }
}
