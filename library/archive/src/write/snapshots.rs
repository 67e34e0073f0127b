//! Manages the snapshots of one run of segments. Snapshots are uploaded in the background, so that
//! they never delay the upload of segments.

use std::io;
use std::time::{Duration, Instant};

use littleraft::raw::RawStateMachine;

use super::job::Job;
use super::prune::prune;
use super::status::{Check, Work};
use super::task::Task;
use crate::error::{ArchiveError, Result};
use crate::names::{SegmentName, SnapshotName, TimelineId};
use crate::segment::ChainEnd;
use crate::snapshot::{Manifest, Parts};
use crate::time::{cluster_time, duration_nanos};
use crate::timeline::Timeline;
use crate::verify::Findings;

/// The initial and maximum backoff after a failed snapshot, as multiples of `max_lag`. Each failure
/// doubles the backoff.
const BACKOFF_MIN_FACTOR: u32 = 10;
const BACKOFF_MAX_FACTOR: u32 = 300;
/// The number of snapshot intervals after which even an unchanged state is archived again, because
/// older objects can expire only once a newer snapshot exists.
const UNCHANGED_INTERVALS_MAX: u32 = 24;

#[derive(Default)]
pub(super) struct Snapshots {
    /// The newest snapshot. Nothing can be restored from the segments until a snapshot exists.
    pub newest: Option<SnapshotName>,
    /// The last snapshot that this writer has archived, and the index of its last entry.
    published: Option<(SnapshotName, u64)>,
    /// A snapshot from which the newest state cannot be restored.
    unusable: Option<SnapshotName>,
    next: Next,
    /// The time of the last failure, and the backoff after it.
    failed: Option<(Instant, Duration)>,
    /// The snapshot that triggered the latest pruning, and the pruning task.
    pruned: Option<(SnapshotName, Task<()>)>,
}

#[derive(Default)]
enum Next {
    #[default]
    NotStarted,
    Uploading(Task<io::Result<Manifest>>),
    /// The snapshot's parts have been uploaded. The manifest is written once the archived segments
    /// cover both the snapshot's time and the last index that had been applied at that time.
    Uploaded {
        name: SnapshotName,
        manifest: Manifest,
        applied: u64,
    },
}

impl Snapshots {
    pub fn awaits_chain(&self) -> bool {
        matches!(self.next, Next::Uploaded { .. })
    }

    /// Starts the next snapshot if it is due, and checks whether its upload has finished.
    pub fn advance<M: RawStateMachine>(
        &mut self,
        job: &Job<M>,
        timeline: TimelineId,
        end: &ChainEnd,
    ) {
        let is_due = self.is_due(job);
        let next = match &mut self.next {
            Next::NotStarted if is_due => job.start_upload(timeline, end.next()),
            Next::Uploading(task) => match task.take_result() {
                Some(manifest) => {
                    manifest.and_then(|done| job.finish_upload(done).map_err(io::Error::other))
                }
                None => return,
            },
            _ => return,
        };
        self.next = next.unwrap_or_else(|error| {
            let backoff = match self.failed {
                Some((_, previous)) => previous.saturating_mul(2),
                None => job.lag_multiple(BACKOFF_MIN_FACTOR),
            };
            let backoff = backoff.min(job.lag_multiple(BACKOFF_MAX_FACTOR));
            self.failed = Some((Instant::now(), backoff));
            tracing::warn!("cannot archive a snapshot, retrying: {error}");
            job.progress.record_error(&error);
            job.progress.record_result(Work::Snapshot, Some(&error));
            Next::NotStarted
        });
    }

    /// Schedules a snapshot if the newest state can no longer be restored from the newest snapshot.
    pub fn replace_if_affected(&mut self, findings: &Findings) {
        self.unusable = self
            .newest
            .filter(|newest| findings.prevent_replay_from(*newest));
    }

    fn is_due<M: RawStateMachine>(&self, job: &Job<M>) -> bool {
        let usable = self
            .newest
            .filter(|newest| Some(*newest) != self.unusable && !newest.is_inherited);
        let is_old = usable.is_none_or(|newest| {
            let mut interval = job.settings.snapshot_interval;
            if self.published == Some((newest, job.replica.status().applied)) {
                interval = job
                    .settings
                    .retention
                    .clamp(interval, interval.saturating_mul(UNCHANGED_INTERVALS_MAX));
            }
            cluster_time(&job.replica).saturating_sub(newest.time) >= duration_nanos(interval)
        });
        is_old
            && self
                .failed
                .is_none_or(|(at, backoff)| at.elapsed() >= backoff)
    }

    /// Writes the manifest of the uploaded snapshot, once the segments cover the snapshot's time.
    pub fn publish<M: RawStateMachine>(
        &mut self,
        job: &Job<M>,
        timeline: TimelineId,
        end: &ChainEnd,
    ) -> Result<()> {
        if let Next::Uploaded {
            mut name,
            manifest,
            applied,
        } = self.next
            && name.time <= end.complete_until
            && applied <= end.last.position.index
        {
            // A new leader's clock may be slightly behind the timestamps of the entries.
            name.time = name.time.max(end.last.time);
            // If the object already exists, an earlier attempt has succeeded.
            job.bucket.create(&name.path(timeline), &manifest)?;
            job.progress.record_result(Work::Snapshot, None);
            self.published = Some((name, manifest.position.index));
            self.newest = Some(name);
            self.next = Next::NotStarted;
            self.failed = None;
        }
        Ok(())
    }

    /// Deletes expired objects. This runs after each snapshot, and also when a writer starts, so
    /// that restarting with a shorter retention period frees space in a full store.
    pub fn prune<M: RawStateMachine>(&mut self, job: &Job<M>, timeline: &Timeline) -> Result<()> {
        let is_due = |newest: &SnapshotName| {
            let pruned = self.pruned.as_mut();
            pruned.is_none_or(|(after, task)| after != newest && task.take_result().is_some())
        };
        let Some(newest) = self.newest.filter(|name| !name.is_inherited).filter(is_due) else {
            return Ok(());
        };
        let timeline = timeline.clone();
        let retention = duration_nanos(job.settings.retention);
        let progress = job.progress.clone();
        let prune = move |bucket| match prune(&bucket, &timeline, newest, retention) {
            Ok(()) => {
                progress.record_check(Check::Pruning, None);
                progress.record_result(Work::Pruning, None);
            }
            Err(ArchiveError::Interrupted(_)) => {}
            // Missing objects are left to the periodic check, which tolerates concurrent pruning.
            Err(error @ ArchiveError::Corrupt { .. }) if !error.is_missing() => {
                progress.record_check(Check::Pruning, Some(error.to_string()));
            }
            Err(error) => {
                progress.record_result(Work::Pruning, Some(&error));
                tracing::warn!(
                    "cannot delete expired objects from the archive, retrying after the next \
                     snapshot: {error}"
                )
            }
        };
        self.pruned = Some((newest, Task::start("archive-prune", &job.bucket, prune)?));
        Ok(())
    }
}

impl<M: RawStateMachine> Job<M> {
    /// Starts uploading a snapshot. `first` is the first segment to replay after loading that
    /// snapshot.
    fn start_upload(&self, timeline: TimelineId, first: SegmentName) -> io::Result<Next> {
        let exported = self.bucket.wait(self.replica.export_snapshot());
        let snapshot = exported
            .map_err(io::Error::other)?
            .map_err(io::Error::other)?;
        let position = snapshot.position;
        let started_at = cluster_time(&self.replica);
        let upload = move |bucket| {
            let parts = Parts::new(bucket, timeline, started_at).upload(snapshot)?;
            Ok(Manifest {
                position,
                first_segment: first,
                started_at,
                parts,
            })
        };
        Task::start("archive-snapshot", &self.bucket, upload).map(Next::Uploading)
    }

    /// Assigns a name to an uploaded snapshot. The name contains the current time rather than the
    /// start of the upload, because the snapshot may contain changes that were applied during the
    /// upload.
    fn finish_upload(&self, manifest: Manifest) -> Result<Next> {
        let name = SnapshotName {
            revision: self.read_revision()?,
            time: cluster_time(&self.replica),
            segment: manifest.first_segment.number,
            is_inherited: false,
        };
        Ok(Next::Uploaded {
            name,
            manifest,
            applied: self.replica.status().applied,
        })
    }
}
