//! Manages the snapshots of one run of segments. Snapshots are uploaded in the background, so that
//! they never delay the upload of segments.

use std::io;
use std::time::{Duration, Instant};

use little_raft::raw::RawStateMachine;

use super::Job;
use super::prune::prune;
use super::task::Task;
use crate::error::{ArchiveError, Result};
use crate::names::{SegmentName, SnapshotName, TimelineId};
use crate::segment::ChainEnd;
use crate::snapshot::{Manifest, Parts};
use crate::time::cluster_time;
use crate::time::duration_nanos;
use crate::timeline::Timeline;

/// The initial and maximum backoff after a failed snapshot, as multiples of `max_lag`. Each failure
/// doubles the backoff.
const RETRY: u32 = 10;
const RETRY_MAX: u32 = 300;

#[derive(Default)]
pub(super) struct Snapshots {
    /// The newest snapshot. Nothing can be restored from the segments until a snapshot exists.
    pub newest: Option<SnapshotName>,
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
    Uploaded(SnapshotName, Manifest, u64),
}

impl Snapshots {
    pub fn awaits_chain(&self) -> bool {
        matches!(self.next, Next::Uploaded(..))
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
            Next::NotStarted if is_due => job.upload(timeline, end.next()),
            Next::Uploading(task) => match task.result() {
                Some(manifest) => {
                    manifest.and_then(|done| job.uploaded(done).map_err(io::Error::other))
                }
                None => return,
            },
            _ => return,
        };
        self.next = next.unwrap_or_else(|error| {
            let pause = self.failed.map_or(job.lag_multiple(RETRY), |(_, pause)| {
                pause.saturating_mul(2)
            });
            self.failed = Some((Instant::now(), pause.min(job.lag_multiple(RETRY_MAX))));
            tracing::warn!("cannot archive a snapshot, retrying: {error}");
            job.progress.failed(&error);
            Next::NotStarted
        });
    }

    fn is_due<M: RawStateMachine>(&self, job: &Job<M>) -> bool {
        let age = |snapshot: SnapshotName| cluster_time(&job.replica).saturating_sub(snapshot.time);
        let is_old = self
            .newest
            .is_none_or(|snapshot| age(snapshot) >= duration_nanos(job.settings.snapshot_interval));
        is_old && self.failed.is_none_or(|(at, pause)| at.elapsed() >= pause)
    }

    /// Writes the manifest of the uploaded snapshot, once the segments cover the snapshot's time.
    pub fn publish<M: RawStateMachine>(
        &mut self,
        job: &Job<M>,
        timeline: TimelineId,
        end: &ChainEnd,
    ) -> Result<()> {
        if let Next::Uploaded(mut name, manifest, applied) = self.next
            && name.time <= end.until
            && applied <= end.last.0.index
        {
            // A new leader's clock may be slightly behind the timestamps of the entries.
            name.time = name.time.max(end.last.1);
            // If the object already exists, an earlier attempt has succeeded.
            job.bucket.create(&name.path(timeline), &manifest)?;
            (self.newest, self.next, self.failed) = (Some(name), Next::NotStarted, None);
        }
        Ok(())
    }

    /// Deletes expired objects. This runs after each snapshot, and also when a writer starts, so
    /// that restarting with a shorter retention period frees space in a full store.
    pub fn prune<M: RawStateMachine>(&mut self, job: &Job<M>, timeline: &Timeline) -> Result<()> {
        let is_due = |newest: &SnapshotName| {
            let pruned = self.pruned.as_mut();
            pruned.is_none_or(|(after, task)| after != newest && task.result().is_some())
        };
        let Some(newest) = self.newest.filter(is_due) else {
            return Ok(());
        };
        let (timeline, retention) = (timeline.clone(), duration_nanos(job.settings.retention));
        let prune = move |bucket| match prune(&bucket, &timeline, newest, retention) {
            Ok(()) | Err(ArchiveError::Interrupted(_)) => {}
            Err(error) => {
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
    fn upload(&self, timeline: TimelineId, first: SegmentName) -> io::Result<Next> {
        let exported = self.bucket.wait(self.replica.export_snapshot());
        let snapshot = exported
            .map_err(io::Error::other)?
            .map_err(io::Error::other)?;
        let (position, begun) = (snapshot.position, cluster_time(&self.replica));
        let upload = move |bucket| {
            let parts = Parts::new(bucket, timeline, begun).upload(snapshot)?;
            Ok(Manifest {
                position,
                first,
                begun,
                parts,
            })
        };
        Task::start("archive-snapshot", &self.bucket, upload).map(Next::Uploading)
    }

    /// Assigns a name to an uploaded snapshot. The name contains the current time rather than the
    /// start of the upload, because the snapshot may contain changes that were applied during the
    /// upload.
    fn uploaded(&self, manifest: Manifest) -> Result<Next> {
        let name = SnapshotName {
            revision: self.read_revision()?,
            time: cluster_time(&self.replica),
            segment: manifest.first.number,
        };
        Ok(Next::Uploaded(
            name,
            manifest,
            self.replica.status().applied,
        ))
    }
}
