//! The leader writes the archive, on a thread of its own. No write of the group ever waits for it.

mod prune;
mod segments;
mod snapshots;
mod status;
mod takeover;
mod task;
mod writer;

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use little_raft::status::State;
use little_raft::{Replica, StateMachine};

use self::status::Progress;
pub use self::status::Status;
use self::task::Task;
use self::writer::Writer;
use crate::Archive;
use crate::bucket::Bucket;
use crate::error::{ArchiveError, Result};

/// The longest time that the last writes get when an archiver stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two looks at whether this replica leads, or whether a flush is done.
const LOOK: Duration = Duration::from_millis(50);
/// A follower tries the store after so many times the greatest lag, and then at this interval.
const FIRST_TRY: u32 = 2;
const TRY_INTERVAL: Duration = Duration::from_secs(3_600);

/// How an archive is written. Give all replicas the same.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How far the archive may be behind the group; default: one second. A busy group writes two objects in this time.
    pub max_lag: Duration,
    /// The time between two snapshots; default: one hour. A restore replays the entries of this time at most.
    pub snapshot_interval: Duration,
    /// For how long a moment can be restored; default: 14 days.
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

/// Writes the archive whenever its replica leads. Each replica of a group needs one. It ends when it is dropped.
pub struct Archiver<M: StateMachine> {
    replica: Replica<M>,
    progress: Arc<Progress>,
    task: Task<()>,
}

/// All that a writer works with.
struct Job<M: StateMachine> {
    bucket: Bucket,
    replica: Replica<M>,
    settings: Settings,
    revision: fn(&M) -> u64,
    progress: Arc<Progress>,
}

impl Archive {
    /// Begins to archive the group of this replica. A store that fails doesn't disturb the group: see [`Archiver::status`].
    ///
    /// The archive catches up from the replica's log. If that has been cut meanwhile, it gets a gap, and goes on with a snapshot. So give a
    /// durable machine a [longer log](little_raft::Builder::snapshot_entries) than the usual one.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn write<M: StateMachine>(
        &self,
        replica: &Replica<M>,
        settings: Settings,
    ) -> Result<Archiver<M>> {
        self.write_with_revisions(replica, settings, |_| 0)
    }

    /// Does the same for a machine that counts its changes. `revision` returns that count, which never falls. Then a
    /// [revision](crate::Moment::Revision) can be restored, and a restored group can go on above all revisions that the archive has.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn write_with_revisions<M: StateMachine>(
        &self,
        replica: &Replica<M>,
        settings: Settings,
        revision: fn(&M) -> u64,
    ) -> Result<Archiver<M>> {
        let (replica, progress) = (replica.clone(), Progress::new(settings.max_lag));
        let shared = (replica.clone(), progress.clone());
        let task = Task::start("archive", &self.bucket, move |bucket| {
            let (replica, progress) = shared;
            let warnings = progress.clone().warn();
            bucket
                .runtime
                .spawn(bucket.cancel.clone().run_until_cancelled_owned(warnings));
            Job {
                bucket,
                replica,
                settings,
                revision,
                progress,
            }
            .run();
        })?;
        Ok(Archiver {
            replica,
            progress,
            task,
        })
    }
}

impl<M: StateMachine> Archiver<M> {
    /// Returns how the archive is doing, as far as this replica knows.
    pub fn status(&self) -> Status {
        self.progress.status()
    }

    /// Waits until all that was acknowledged so far can be restored. Returns `false` after `timeout`, or if this replica doesn't lead.
    pub fn flush(&self, timeout: Duration) -> bool {
        let (now, begun) = (self.replica.time(), Instant::now());
        let applied = self.replica.status().applied;
        self.progress.want(now);
        while !self.progress.has(now, applied) {
            if begun.elapsed() >= timeout || !leads(&self.replica) {
                return false;
            }
            self.task.wake();
            thread::sleep(LOOK / 5);
        }
        true
    }

    /// Archives the last writes, for two seconds at most, and ends. Call it before the replica stops.
    pub fn stop(&self) {
        self.flush(STOP_TIMEOUT);
        self.task.cancel();
    }
}

impl<M: StateMachine> Job<M> {
    fn run(&self) {
        let (mut writer, mut try_at) = (
            None,
            Instant::now() + self.lags(FIRST_TRY).min(TRY_INTERVAL),
        );
        while !self.bucket.cancel.is_cancelled() {
            if !leads(&self.replica) {
                writer = None;
                self.progress.follows();
                if try_at <= Instant::now() {
                    self.try_store();
                    try_at = Instant::now() + TRY_INTERVAL;
                }
                thread::park_timeout(LOOK);
                continue;
            }
            self.progress.leads(self.replica.time());
            if let Err(error) = self.write(&mut writer) {
                self.progress.failed(&error);
                thread::park_timeout(self.interval());
            }
        }
    }

    /// A follower with wrong settings would otherwise notice them only when it leads, perhaps months later.
    fn try_store(&self) {
        match self.bucket.histories() {
            Ok(_) | Err(ArchiveError::Interrupted(_)) => {}
            Err(error) => {
                tracing::warn!("this member could not write the archive if it led: {error}")
            }
        }
    }

    /// Writes for as long as this replica leads. After an error, the next attempt begins with what the store has.
    fn write<'a>(&'a self, former: &mut Option<Writer<'a, M>>) -> Result<()> {
        let writer = Writer::take_over(self, former)?;
        let writer = former.insert(writer);
        while leads(&self.replica) && !self.bucket.cancel.is_cancelled() {
            let begun = Instant::now();
            if writer.step()? {
                thread::park_timeout(self.interval().saturating_sub(begun.elapsed()));
            }
        }
        Ok(())
    }

    fn lags(&self, count: u32) -> Duration {
        self.settings.max_lag.saturating_mul(count)
    }

    /// Half of the lag is for waiting, and half for the store.
    fn interval(&self) -> Duration {
        (self.settings.max_lag / 2).max(Duration::from_millis(5))
    }
}

fn leads<M: StateMachine>(replica: &Replica<M>) -> bool {
    let status = replica.status();
    status.state == State::Leader && status.stopped.is_none()
}
