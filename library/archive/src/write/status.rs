//! The archiver's status, and warnings when the archive lags.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Mutex, MutexGuard};

use crate::segment::ChainEnd;
use crate::time::{Utc, system_time};

/// The multiple of `max_lag` after which the archive counts as lagging, so that one slow request
/// does not cause a warning.
pub(super) const LAG_TOLERANCE: u32 = 5;
/// The interval at which a warning is repeated.
pub(super) const WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// The status of an [`Archiver`](crate::Archiver). The leader writes the archive, and followers
/// monitor it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// Whether this replica writes the archive.
    pub is_writer: bool,
    /// The time up to which the archive is complete. This is only set if the archive lags by more
    /// than five times [`max_lag`](crate::Settings::max_lag). If a new leader cannot read the
    /// store, it reports the time of its election instead.
    pub behind_since: Option<SystemTime>,
    /// The time of the newest snapshot since the last gap. Only the leader reports it.
    pub last_snapshot: Option<SystemTime>,
    /// The last error that occurred since the archive was last up to date. The message may contain
    /// the store's address.
    pub error: Option<String>,
    /// A description of a missing or corrupt object in the cluster's timeline. Only the leader
    /// reports it, until the object is restored or expires. [`verify`](crate::Archive::verify)
    /// lists all such objects.
    pub corruption: Option<String>,
    /// The difference between this replica's wall clock and cluster time, in either direction.
    pub clock_offset: Duration,
    /// The last error of the snapshots, merges or deletions, if they have failed twice in a row.
    /// The archive then keeps growing, and restores take longer. Only the leader reports it.
    pub maintenance_error: Option<String>,
}

impl Status {
    /// Describes everything that needs an operator's attention. The descriptions contain no details
    /// about the object store, which are in the log.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.corruption.is_some() {
            let text = "the archive has missing or corrupt objects; run `archive verify`";
            problems.push(text.to_owned());
        }
        if self.maintenance_error.is_some() {
            let text = "snapshots or deletions in the archive keep failing; see this member's log";
            problems.push(text.to_owned());
        }
        if let Some(since) = self.behind_since.map(Utc) {
            problems.push(format!(
                "the archive has been lagging since {since}; see this member's log for the cause"
            ));
        }
        problems
    }
}

/// Background work whose repeated failure is reported.
#[derive(Clone, Copy)]
pub(super) enum Work {
    Snapshot,
    Pruning,
    Merging,
}

/// A background task that can find corruption.
#[derive(Clone, Copy)]
pub(super) enum Check {
    Periodic,
    Pruning,
}

/// The progress that the writer shares with other threads.
pub(super) struct Progress {
    tolerated_lag: Duration,
    state: Mutex<ProgressState>,
}

#[derive(Default)]
struct ProgressState {
    /// When the archive was last up to date, or when this replica became the leader. It is `None`
    /// on a follower.
    up_to_date_at: Option<Instant>,
    /// The cluster time up to which the archive is complete.
    complete_until: u64,
    /// The newest restorable time. In an idle cluster, it can be earlier than `complete_until`.
    restorable_time: u64,
    /// The newest restorable index.
    restorable_index: u64,
    /// The time that a flush is waiting for.
    flush_time: u64,
    /// Whether a flush has requested another step of the writer.
    is_woken: bool,
    /// On a follower, the time since which applied entries have been missing from the archive.
    missing_since: Option<u64>,
    last_snapshot: Option<u64>,
    error: Option<String>,
    /// The latest result of each [`Check`].
    corruption: [Option<String>; 2],
    /// The consecutive failures of each kind of [`Work`].
    failures: [Failures; 3],
}

#[derive(Default)]
struct Failures {
    count: u32,
    last_error: String,
}

impl Progress {
    pub fn new(max_lag: Duration) -> Arc<Self> {
        Arc::new(Self {
            tolerated_lag: max_lag.saturating_mul(LAG_TOLERANCE),
            state: Mutex::default(),
        })
    }

    pub fn status(&self) -> Status {
        let state = self.state();
        let is_behind = state
            .up_to_date_at
            .is_some_and(|at| at.elapsed() > self.tolerated_lag);
        let behind_since = is_behind.then_some(state.complete_until);
        let failing = state.failures.iter().find(|failures| failures.count > 1);
        Status {
            is_writer: state.up_to_date_at.is_some(),
            behind_since: behind_since.or(state.missing_since).map(system_time),
            last_snapshot: state.last_snapshot.map(system_time),
            error: state.error.clone(),
            corruption: state.corruption.iter().find_map(Clone::clone),
            maintenance_error: failing.map(|failures| failures.last_error.clone()),
            ..Status::default()
        }
    }

    pub fn set_following(&self) {
        *self.state() = ProgressState::default();
    }

    /// Records a follower's observation: the time since which the archive lags, and the reason.
    pub fn record_lag(&self, lag: Option<(u64, String)>) {
        let mut state = self.state();
        (state.missing_since, state.error) = lag.unzip();
    }

    pub fn set_leading(&self, now: u64) {
        let mut state = self.state();
        if state.up_to_date_at.is_none() {
            state.missing_since = None;
            state.error = None;
            state.up_to_date_at = Some(Instant::now());
            state.complete_until = now;
        }
    }

    /// Records the end of the chain, and the time of the newest snapshot.
    pub fn record_archived(&self, end: &ChainEnd, snapshot: u64) {
        let mut state = self.state();
        state.restorable_time = end.complete_until;
        state.restorable_index = end.last.position.index;
        state.complete_until = end.complete_until;
        state.last_snapshot = Some(snapshot);
    }

    /// Records that the archive contained all applied entries at cluster time `now`. `at` is the
    /// instant at which `now` was read.
    pub fn set_up_to_date(&self, now: u64, at: Instant) {
        let mut state = self.state();
        state.up_to_date_at = Some(at);
        state.error = None;
        state.complete_until = state.complete_until.max(now);
    }

    pub fn record_error(&self, error: &dyn std::error::Error) {
        tracing::debug!("archiving failed, retrying: {error}");
        self.state().error = Some(error.to_string());
    }

    /// Records the result of a check, and logs the problem that it has found, if any.
    pub fn record_check(&self, check: Check, problem: Option<String>) {
        if let Some(problem) = &problem {
            tracing::warn!("the archive is corrupt: {problem}; run `archive verify` for details");
        }
        self.state().corruption[check as usize] = problem;
    }

    pub fn record_result(&self, work: Work, error: Option<&dyn std::error::Error>) {
        let failures = &mut self.state().failures[work as usize];
        *failures = match error {
            Some(error) => Failures {
                count: failures.count.saturating_add(1),
                last_error: error.to_string(),
            },
            None => Failures::default(),
        };
    }

    pub fn request_flush(&self, time: u64) {
        self.state().flush_time = time;
    }

    pub fn flush_time(&self) -> u64 {
        self.state().flush_time
    }

    pub fn wake_up(&self) {
        self.state().is_woken = true;
    }

    pub fn take_wake_up(&self) -> bool {
        std::mem::take(&mut self.state().is_woken)
    }

    /// Returns whether the archive covers both `time` and `index`. The time alone is not enough,
    /// because cluster time may be behind the archive after a restart.
    pub fn covers(&self, time: u64, index: u64) -> bool {
        let state = self.state();
        state.restorable_time >= time && state.restorable_index >= index
    }

    pub fn covers_index(&self, index: u64) -> bool {
        self.state().restorable_index >= index
    }

    /// Logs warnings while the archive lags. The writer thread cannot log them, because it may be
    /// blocked on a slow store.
    pub async fn warn_while_lagging(self: Arc<Self>) {
        let interval = (self.tolerated_lag / LAG_TOLERANCE).max(Duration::from_millis(10));
        let mut warned_at: Option<Instant> = None;
        loop {
            tokio::time::sleep(interval).await;
            let status = self.status();
            let Some(since) = status.behind_since.filter(|_| status.is_writer) else {
                if warned_at.take().is_some() && status.is_writer {
                    tracing::info!("the archive is up to date again");
                }
                continue;
            };
            if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                let slow = "the store is slow, or the first snapshot is still being uploaded";
                let reason = status.error.as_deref().unwrap_or(slow);
                tracing::warn!(
                    "nothing has been archived since {}, but the cluster still accepts writes: \
                     {reason}",
                    Utc(since)
                );
                warned_at = Some(Instant::now());
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, ProgressState> {
        self.state.lock()
    }
}
