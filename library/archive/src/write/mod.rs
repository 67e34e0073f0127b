//! The archiver. The leader writes the archive on a background thread, so writes to the cluster
//! never wait for the archive.

mod drain;
mod job;
mod maintenance;
pub(crate) mod merge;
mod monitor;
pub(crate) mod prune;
mod segments;
mod snapshots;
mod status;
mod takeover;
mod task;
mod thin;
mod writer;

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use littleraft::Replica;
use littleraft::internal::Backoff;
use littleraft::raw::RawStateMachine;
use tokio_util::sync::CancellationToken;

pub use self::job::Settings;
use self::job::{Job, POLL_INTERVAL, is_leader};
use self::monitor::Monitor;
use self::status::Progress;
pub use self::status::Status;
use self::task::Task;
use self::writer::Writer;
use crate::archive::Archive;
use crate::clock::ClockSample;
use crate::error::{ArchiveError, Result};
use crate::time::cluster_time;

/// How long a stopping archiver waits for a quorum. The wait is limited because the other members
/// may already have stopped.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping archiver waits for the store, in addition to [`FLUSH_TIMEOUT`].
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum interval between two clock readings. The interval must be short: if it were ten
/// seconds, the gradual correction of cluster time would be mistaken for a clock jump.
const CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// A background task that writes the archive whenever its replica is the leader. Each replica of a
/// cluster needs its own archiver. Dropping the archiver stops it.
pub struct Archiver<M: RawStateMachine> {
    replica: Replica<M>,
    progress: Arc<Progress>,
    task: Task<()>,
    wall: fn() -> SystemTime,
    stopping: CancellationToken,
    pub(crate) drain_timeout: Duration,
}

littleraft_core::impl_debug!(Archiver<M: RawStateMachine>);

impl Archive {
    /// Starts archiving the cluster of `replica`. Store failures do not affect the cluster, and are
    /// reported by [`Archiver::status`].
    ///
    /// Once the store has recovered from a failure, the archiver catches up from the replica's log.
    /// If the log was compacted during the failure, the archive has a gap and resumes with a
    /// snapshot. To avoid such gaps with a durable state machine, [retain more
    /// entries](littleraft::config::Config::retained_entries) than the default.
    ///
    /// # Errors
    /// Returns an error if a thread cannot be spawned.
    pub fn write<M: RawStateMachine>(
        &self,
        replica: &Replica<M>,
        settings: Settings,
    ) -> Result<Archiver<M>> {
        self.write_with_revisions(replica, settings, |_| 0)
    }

    /// Starts archiving like [`write`](Self::write), for a state machine that has a revision
    /// counter.
    ///
    /// `revision` returns the counter, which must never decrease. Archiving the counter makes it
    /// possible to restore a specific [revision](crate::RecoveryTarget::Revision), and lets a
    /// restored cluster start at a revision that is higher than every revision in the archive.
    ///
    /// # Errors
    /// Returns an error if a thread cannot be spawned.
    pub fn write_with_revisions<M: RawStateMachine>(
        &self,
        replica: &Replica<M>,
        settings: Settings,
        revision: fn(&M) -> u64,
    ) -> Result<Archiver<M>> {
        let replica = replica.clone();
        let progress = Progress::new(settings.max_lag);
        let stopping = CancellationToken::new();
        let mut job = Job {
            bucket: self.bucket.clone(),
            replica: replica.clone(),
            settings,
            revision,
            wall: self.wall,
            progress: progress.clone(),
            stopping: stopping.clone(),
        };
        let task = Task::start("archive", &self.bucket, move |bucket| {
            let warnings = job.progress.clone().warn_while_lagging();
            let warnings = bucket.cancel.clone().run_until_cancelled_owned(warnings);
            bucket.runtime.spawn(warnings);
            job.bucket = bucket;
            job.run();
        })?;
        Ok(Archiver {
            replica,
            progress,
            task,
            wall: self.wall,
            stopping,
            drain_timeout: DRAIN_TIMEOUT,
        })
    }
}

impl<M: RawStateMachine> Archiver<M> {
    /// Returns the status of the archive, as observed by this replica.
    pub fn status(&self) -> Status {
        let ClockSample { cluster, wall } =
            ClockSample::read(|| cluster_time(&self.replica), self.wall);
        Status {
            clock_offset: Duration::from_nanos(wall.abs_diff(cluster)),
            ..self.progress.status()
        }
    }

    /// Waits until all writes that have been acknowledged so far can be restored. Returns `false`
    /// if `timeout` expires or this replica is not the leader.
    pub fn flush(&self, timeout: Duration) -> bool {
        let now = cluster_time(&self.replica);
        let started_at = Instant::now();
        let applied = self.replica.status().applied;
        self.progress.request_flush(now);
        while !self.progress.covers(now, applied) {
            if started_at.elapsed() >= timeout || !is_leader(&self.replica) {
                return false;
            }
            self.progress.wake_up();
            self.task.wake();
            thread::sleep(POLL_INTERVAL / 5);
        }
        true
    }

    /// Archives the remaining writes, and stops the archiver. Call this method after the last write
    /// and before the replica stops. If archiving takes more than 17 seconds, the method logs a
    /// warning and returns.
    pub fn stop(&self) {
        if self.stopping.is_cancelled() {
            return;
        }
        let was_leader = is_leader(&self.replica);
        let applied = self.replica.status().applied;
        self.flush(FLUSH_TIMEOUT);
        self.stopping.cancel();
        self.task.wake();
        let started_at = Instant::now();
        while !self.task.is_finished() && started_at.elapsed() < self.drain_timeout {
            thread::sleep(POLL_INTERVAL / 5);
        }
        if !self.task.is_finished() || (was_leader && !self.progress.covers_index(applied)) {
            let error = self.progress.status().error;
            let reason = error.map_or_else(String::new, |message| format!(": {message}"));
            tracing::warn!("stopping before the last writes are archived{reason}");
        }
        self.task.cancel();
    }
}

impl<M: RawStateMachine> Job<M> {
    fn run(&self) {
        let mut has_led = false;
        while self.is_running() {
            self.follow();
            if is_leader(&self.replica) {
                has_led = true;
                self.lead();
            }
        }
        // A former leader cannot rely on the new leader to archive the remaining writes, because
        // the new leader may be stopping too.
        if has_led {
            self.drain();
        }
    }

    /// Monitors the archive until this replica becomes the leader.
    fn follow(&self) {
        self.progress.set_following();
        // The monitor runs on its own thread, so that a slow request by the monitor does not delay
        // archiving when this replica becomes the leader.
        let _monitor = Monitor::start(self)
            .inspect_err(|error| tracing::warn!("cannot monitor the archive: {error}"));
        while self.is_running() && !is_leader(&self.replica) {
            thread::park_timeout(POLL_INTERVAL);
        }
    }

    /// Writes the archive for as long as this replica is the leader, retrying after errors.
    fn lead(&self) {
        let mut writer = None;
        // With the default `max_lag` or a larger one, the backoff ranges from 0.5 s to 5 s.
        let unit = self
            .settings
            .max_lag
            .clamp(Duration::from_millis(10), Duration::from_secs(1));
        let mut backoff = Backoff::new(unit / 2, unit * 5);
        while self.is_writing() {
            self.progress.set_leading(cluster_time(&self.replica));
            let flush_time = self.progress.flush_time();
            if let Err(error) = self.write(&mut writer, &mut backoff) {
                self.progress.record_error(&error);
                // Each flush interrupts the backoff once.
                self.sleep(backoff.advance(), || {
                    self.progress.flush_time() != flush_time
                });
            }
        }
        // If there is no new leader, no other replica will archive the last writes, so try to
        // archive them now. If this attempt fails, it is repeated when the archiver stops.
        let status = self.replica.status();
        if status.stopped.is_none()
            && (status.leader.is_none() || self.stopping.is_cancelled())
            && let Some(Err(error)) = writer.as_mut().map(Writer::drain)
        {
            self.progress.record_error(&error);
            if self.is_running() && !matches!(error, ArchiveError::Interrupted(_)) {
                tracing::warn!("the last writes of this leader were not archived: {error}");
            }
        }
    }

    /// Writes until leadership ends or an error occurs. Each call resumes from the state in the
    /// store.
    fn write<'a>(
        &'a self,
        previous: &mut Option<Writer<'a, M>>,
        backoff: &mut Backoff,
    ) -> Result<()> {
        let writer = Writer::take_over(self, previous)?;
        let writer = previous.insert(writer);
        while self.is_writing() {
            let started_at = Instant::now();
            let has_caught_up = writer.step()?;
            backoff.reset();
            if has_caught_up {
                self.await_next_step(writer, started_at)?;
            }
        }
        Ok(())
    }

    /// Sleeps until one interval after `started_at`, and samples the clock in the meantime.
    fn await_next_step(&self, writer: &mut Writer<'_, M>, started_at: Instant) -> Result<()> {
        loop {
            let rest = self.interval().saturating_sub(started_at.elapsed());
            let slept = Instant::now();
            self.sleep(rest.min(CLOCK_INTERVAL), || self.progress.take_wake_up());
            if rest <= CLOCK_INTERVAL || slept.elapsed() < CLOCK_INTERVAL {
                return Ok(());
            }
            writer.record_clock()?;
        }
    }
}
