//! How the archive is doing, and the warnings when it falls behind.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use crate::segment::End;
use crate::time::{Utc, moment};

/// The archive is behind after so many times the greatest lag. One slow call is no reason for a warning.
pub(super) const PATIENCE: u32 = 5;
/// The time after which a warning is repeated.
pub(super) const REMINDER: Duration = Duration::from_secs(300);

/// The state of an [`Archiver`](crate::Archiver). The leader writes, and followers monitor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// Whether this replica writes the archive.
    pub is_writer: bool,
    /// The moment up to which all is archived, if that is more than five times the greatest lag ago. If a new leader can't read the store, this is
    /// the moment at which it was elected.
    pub behind_since: Option<SystemTime>,
    /// The time of the newest snapshot since the last gap. Only the leader reports it.
    pub last_snapshot: Option<SystemTime>,
    /// The last error since the archive was up to date. It may name the store's address.
    pub error: Option<String>,
    /// The difference between this replica's wall clock and cluster time, in either direction.
    pub clock_offset: Duration,
}

/// The news that the writer shares with other threads.
pub(super) struct Progress {
    patience: Duration,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// When the archive was last up to date, or this replica began to lead. `None` while it follows.
    fresh_at: Option<Instant>,
    /// The group's time up to which nothing is missing.
    complete_until: u64,
    /// The newest moment that can be restored, and its index. In an idle group, that moment lags.
    restorable: (u64, u64),
    /// The moment that a user waits for.
    wanted: u64,
    /// Whether a flush has requested another step of the writer.
    is_woken: bool,
    /// The time since which a follower has found entries missing from the archive.
    missing_since: Option<u64>,
    last_snapshot: Option<u64>,
    error: Option<String>,
}

impl Progress {
    pub fn new(max_lag: Duration) -> Arc<Self> {
        Arc::new(Self {
            patience: max_lag.saturating_mul(PATIENCE),
            known: Mutex::default(),
        })
    }

    pub fn status(&self) -> Status {
        let known = self.known();
        let is_behind = known
            .fresh_at
            .is_some_and(|at| at.elapsed() > self.patience);
        let behind_since = is_behind.then_some(known.complete_until);
        Status {
            is_writer: known.fresh_at.is_some(),
            behind_since: behind_since.or(known.missing_since).map(moment),
            last_snapshot: known.last_snapshot.map(moment),
            error: known.error.clone(),
            clock_offset: Duration::ZERO,
        }
    }

    pub fn follows(&self) {
        *self.known() = Known::default();
    }

    /// Records a follower's finding: since when the archive lags, and why.
    pub fn observed(&self, lag: Option<(u64, String)>) {
        let mut known = self.known();
        (known.missing_since, known.error) = lag.unzip();
    }

    pub fn leads(&self, now: u64) {
        let mut known = self.known();
        if known.fresh_at.is_none() {
            (known.missing_since, known.error) = (None, None);
            (known.fresh_at, known.complete_until) = (Some(Instant::now()), now);
        }
    }

    /// The chain has this end, and can be restored from the snapshot of this time.
    pub fn archived(&self, end: &End, snapshot: u64) {
        let mut known = self.known();
        known.restorable = (end.until, end.last.0.index);
        known.complete_until = end.until;
        known.last_snapshot = Some(snapshot);
    }

    /// The archive had all that was applied at the time `now`, which was the instant `at`.
    pub fn is_up_to_date(&self, now: u64, at: Instant) {
        let mut known = self.known();
        (known.fresh_at, known.error) = (Some(at), None);
        known.complete_until = known.complete_until.max(now);
    }

    pub fn failed(&self, error: &dyn std::error::Error) {
        tracing::debug!("the archiver tries again: {error}");
        self.known().error = Some(error.to_string());
    }

    pub fn want(&self, time: u64) {
        self.known().wanted = time;
    }

    pub fn wanted(&self) -> u64 {
        self.known().wanted
    }

    pub fn wake_up(&self) {
        self.known().is_woken = true;
    }

    pub fn take_wake_up(&self) -> bool {
        std::mem::take(&mut self.known().is_woken)
    }

    /// The time alone would not do: after a restart, the group's clock may be behind the archive.
    pub fn has(&self, time: u64, index: u64) -> bool {
        let (until, last) = self.known().restorable;
        until >= time && last >= index
    }

    /// Warns while the archive is behind. The writer can't do that itself: a slow store holds it up.
    pub async fn warn(self: Arc<Self>) {
        let mut warned: Option<Instant> = None;
        loop {
            tokio::time::sleep((self.patience / PATIENCE).max(Duration::from_millis(10))).await;
            let status = self.status();
            let Some(since) = status.behind_since.filter(|_| status.is_writer) else {
                if warned.take().is_some() && status.is_writer {
                    tracing::info!("the archive is up to date again");
                }
                continue;
            };
            if warned.is_none_or(|at| at.elapsed() >= REMINDER) {
                let slow = "the store is slow, or the first snapshot is still on its way";
                let why = status.error.as_deref().unwrap_or(slow);
                tracing::warn!(
                    "nothing was archived since {}; writes go on: {why}",
                    Utc(since)
                );
                warned = Some(Instant::now());
            }
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
