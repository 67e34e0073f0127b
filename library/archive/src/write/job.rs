//! The state that all parts of the archiver share.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use littleraft::Replica;
use littleraft::raw::RawStateMachine;
use littleraft::status::State;
use tokio_util::sync::CancellationToken;

use super::status::Progress;
use crate::bucket::Bucket;
use crate::error::{ArchiveError, Result};

/// The interval for polling leadership and the progress of a flush.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The settings of an archiver. Use the same values on all replicas.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The maximum time by which the archive may lag behind the cluster. Defaults to 1 s. A busy
    /// cluster writes two objects to the store per `max_lag` interval.
    pub max_lag: Duration,
    /// The interval between snapshots, which bounds the number of entries that a restore replays.
    /// Defaults to 1 hour. An idle cluster takes only every 24th snapshot, and snapshots from
    /// before yesterday are thinned out to one per day.
    pub snapshot_interval: Duration,
    /// How far back point-in-time recovery is possible. Defaults to 14 days.
    pub retention: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            max_lag: Duration::from_secs(1),
            snapshot_interval: Duration::from_secs(3_600),
            retention: Duration::from_secs(14 * 86_400),
        }
    }
}

/// The state of the archiver's background thread.
pub(super) struct Job<M: RawStateMachine> {
    pub bucket: Bucket,
    pub replica: Replica<M>,
    pub settings: Settings,
    pub revision: fn(&M) -> u64,
    pub wall: fn() -> SystemTime,
    pub progress: Arc<Progress>,
    pub stopping: CancellationToken,
}

impl<M: RawStateMachine> Job<M> {
    /// Sleeps until `duration` has elapsed, `is_over` returns `true`, or this replica stops writing
    /// the archive.
    pub fn sleep(&self, duration: Duration, is_over: impl Fn() -> bool) {
        let started_at = Instant::now();
        while started_at.elapsed() < duration && self.is_writing() && !is_over() {
            thread::park_timeout(
                duration
                    .saturating_sub(started_at.elapsed())
                    .min(POLL_INTERVAL),
            );
        }
    }

    /// Waits for a read barrier. The wait is canceled when the archiver stops, because there may be
    /// no quorum.
    pub fn barrier(&self) -> Result<()> {
        let barrier = self.replica.read(|_| ());
        let passed = self
            .bucket
            .wait(self.stopping.clone().run_until_cancelled_owned(barrier))?;
        Ok(passed.ok_or(ArchiveError::Interrupted("the archiver is stopping"))??)
    }

    pub fn is_running(&self) -> bool {
        !self.stopping.is_cancelled() && !self.bucket.cancel.is_cancelled()
    }

    pub fn is_writing(&self) -> bool {
        self.is_running() && is_leader(&self.replica)
    }

    pub fn lag_multiple(&self, count: u32) -> Duration {
        self.settings.max_lag.saturating_mul(count)
    }

    /// Returns the interval between segments. It is half of `max_lag`, which leaves the other half
    /// for uploading the segment.
    pub fn interval(&self) -> Duration {
        (self.settings.max_lag / 2).max(Duration::from_millis(5))
    }
}

/// Returns whether the replica is responsible for writing the archive.
pub(super) fn is_leader<M: RawStateMachine>(replica: &Replica<M>) -> bool {
    let status = replica.status();
    status.state == State::Leader && status.stopped.is_none()
}
