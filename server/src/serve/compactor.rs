//! Automatic compaction with etcd's semantics: revisions are discarded after a period of time, or
//! once enough newer revisions exist. Every member samples the current revision periodically, but
//! only the leader proposes the compaction.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use littleraft::status::State;
use littleraft_api::etcdserverpb::CompactionRequest;
use tokio::time::{MissedTickBehavior, interval};

use crate::api::Api;
use crate::command::command::Kind;
use crate::config::Retention;

/// The maximum interval between periodic compactions.
const PERIOD_MAX: Duration = Duration::from_secs(3600);
/// The number of revision samples per period.
const SAMPLES_PER_PERIOD: u32 = 10;
/// The minimum interval between samples.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// The interval between compactions in revision mode.
const REVISION_MODE_INTERVAL: Duration = Duration::from_secs(300);

/// Runs automatic compaction until the future is dropped.
pub async fn run(api: Arc<Api>, retention: Retention) {
    let mut history = History::new(retention);
    let mut samples = interval(history.interval);
    samples.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        samples.tick().await;
        let Some(revision) = history.sample(api.reader.revision()) else {
            continue;
        };
        if api.node.status().state != State::Leader {
            continue;
        }
        if revision > api.reader.compacted() {
            let request = CompactionRequest { revision, physical: false };
            if let Err(status) = api.node.propose(Kind::Compact(request)).await {
                tracing::warn!(%status, revision, "automatic compaction failed; will retry");
                continue;
            }
            tracing::info!(revision, "completed automatic compaction");
        }
        history.record_compaction();
    }
}

/// Samples of the current revision, covering the retention period.
struct History {
    retention: Retention,
    interval: Duration,
    samples: VecDeque<i64>,
    /// The number of samples that cover the full retention period.
    samples_max: usize,
    /// The number of samples until the next compaction.
    wait: u32,
}

impl History {
    fn new(retention: Retention) -> Self {
        let (interval, samples_max) = match retention {
            Retention::Revisions(_) => (REVISION_MODE_INTERVAL, 1),
            Retention::Time(time) => {
                let interval = (time.min(PERIOD_MAX) / SAMPLES_PER_PERIOD).max(SAMPLE_INTERVAL_MIN);
                let samples = time.as_nanos().div_ceil(interval.as_nanos());
                (interval, usize::try_from(samples).unwrap_or(usize::MAX).saturating_add(1))
            }
        };
        Self { retention, interval, samples: VecDeque::new(), samples_max, wait: 0 }
    }

    /// Records the current revision and returns the revision to compact to, if a compaction is due.
    fn sample(&mut self, latest: i64) -> Option<i64> {
        self.samples.push_back(latest);
        if self.samples.len() > self.samples_max {
            self.samples.pop_front();
        }
        self.wait = self.wait.saturating_sub(1);
        if self.wait > 0 || self.samples.len() < self.samples_max {
            return None;
        }
        match self.retention {
            Retention::Time(_) => self.samples.front().copied(),
            Retention::Revisions(retained) => {
                Some(latest - retained).filter(|revision| *revision > 0)
            }
        }
    }

    /// Records that a compaction has completed.
    fn record_compaction(&mut self) {
        if let Retention::Time(_) = self.retention {
            self.wait = SAMPLES_PER_PERIOD;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the sample number and revision of each compaction, assuming ten new revisions per
    /// sample.
    fn compactions(retention: Retention, samples: i64) -> Vec<(i64, i64)> {
        let mut history = History::new(retention);
        let mut compactions = Vec::new();
        for sample in 0..samples {
            if let Some(revision) = history.sample(sample * 10) {
                history.record_compaction();
                compactions.push((sample, revision));
            }
        }
        compactions
    }

    #[test]
    fn periodic_compaction_runs_once_per_period() {
        let hour = Retention::Time(Duration::from_secs(3600));
        assert_eq!(History::new(hour).interval, Duration::from_secs(360));
        assert_eq!(compactions(hour, 35), [(10, 0), (20, 100), (30, 200)]);
    }

    #[test]
    fn long_retention_is_compacted_hourly() {
        let day = Retention::Time(Duration::from_secs(24 * 3600));
        assert_eq!(compactions(day, 255), [(240, 0), (250, 100)]);
    }

    #[test]
    fn revision_mode_retains_the_configured_count() {
        let number = Retention::Revisions(25);
        assert_eq!(compactions(number, 5), [(3, 5), (4, 15)]);
    }

    #[test]
    fn sample_interval_has_a_minimum() {
        let history = History::new(Retention::Time(Duration::from_nanos(1)));
        assert_eq!(history.interval, SAMPLE_INTERVAL_MIN);
    }
}
