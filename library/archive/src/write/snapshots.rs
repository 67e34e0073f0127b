//! The snapshots of one run of segments. They are stored beside the chain, which doesn't wait for them.

use std::io;
use std::time::{Duration, Instant};

use little_raft::raw::RawStateMachine;

use super::Job;
use super::prune::prune;
use super::task::Task;
use crate::error::{ArchiveError, Result};
use crate::history::History;
use crate::names::{HistoryId, SegmentName, SnapshotName};
use crate::segment::End;
use crate::snapshot::{Manifest, Parts};
use crate::time::cluster_time;
use crate::time::length;

/// A snapshot that has failed is tried again after so many times the greatest lag. Each further failure doubles that, up to the second number.
const RETRY: u32 = 10;
const RETRY_MAX: u32 = 300;

#[derive(Default)]
pub(super) struct Snapshots {
    /// The newest one. Without any, the segments are of no use.
    pub newest: Option<SnapshotName>,
    next: Next,
    /// The last failure, and the pause after it.
    failed: Option<(Instant, Duration)>,
    /// The snapshot after which old objects were last removed, and the thread for that.
    pruned: Option<(SnapshotName, Task<()>)>,
}

#[derive(Default)]
enum Next {
    #[default]
    NotBegun,
    Uploading(Task<io::Result<Manifest>>),
    /// Its parts are stored. It waits until the chain has reached its time, and the index that was applied then.
    Uploaded(SnapshotName, Manifest, u64),
}

impl Snapshots {
    pub fn awaits_chain(&self) -> bool {
        matches!(self.next, Next::Uploaded(..))
    }

    /// Begins the next snapshot if it is due, and notices the end of its upload.
    pub fn advance<M: RawStateMachine>(&mut self, job: &Job<M>, history: HistoryId, end: &End) {
        let is_due = self.is_due(job);
        let next = match &mut self.next {
            Next::NotBegun if is_due => job.upload(history, end.next()),
            Next::Uploading(task) => match task.result() {
                Some(manifest) => {
                    manifest.and_then(|done| job.uploaded(done).map_err(io::Error::other))
                }
                None => return,
            },
            _ => return,
        };
        self.next = next.unwrap_or_else(|error| {
            let pause = self
                .failed
                .map_or(job.lags(RETRY), |(_, pause)| pause.saturating_mul(2));
            self.failed = Some((Instant::now(), pause.min(job.lags(RETRY_MAX))));
            tracing::warn!("no snapshot was archived, and it is tried again: {error}");
            job.progress.failed(&error);
            Next::NotBegun
        });
    }

    fn is_due<M: RawStateMachine>(&self, job: &Job<M>) -> bool {
        let age = |snapshot: SnapshotName| cluster_time(&job.replica).saturating_sub(snapshot.time);
        let is_old = self
            .newest
            .is_none_or(|snapshot| age(snapshot) >= length(job.settings.snapshot_interval));
        is_old && self.failed.is_none_or(|(at, pause)| at.elapsed() >= pause)
    }

    /// Writes the manifest of the uploaded snapshot, once the chain has reached its time.
    pub fn publish<M: RawStateMachine>(
        &mut self,
        job: &Job<M>,
        history: HistoryId,
        end: &End,
    ) -> Result<()> {
        if let Next::Uploaded(mut name, manifest, applied) = self.next
            && name.time <= end.until
            && applied <= end.last.0.index
        {
            // A new leader's clock may be a little behind the entries.
            name.time = name.time.max(end.last.1);
            // If the name is taken, a retry has met its own first attempt.
            job.bucket.create(&name.path(history), &manifest)?;
            (self.newest, self.next, self.failed) = (Some(name), Next::NotBegun, None);
        }
        Ok(())
    }

    /// Removes old objects after each snapshot, and when a writer begins. So a shorter retention makes room in a store that is full.
    pub fn prune<M: RawStateMachine>(&mut self, job: &Job<M>, history: &History) -> Result<()> {
        let is_due = |newest: &SnapshotName| {
            let pruned = self.pruned.as_mut();
            pruned.is_none_or(|(after, task)| after != newest && task.result().is_some())
        };
        let Some(newest) = self.newest.filter(is_due) else {
            return Ok(());
        };
        let (history, retention) = (history.clone(), length(job.settings.retention));
        let prune = move |bucket| match prune(&bucket, &history, newest, retention) {
            Ok(()) | Err(ArchiveError::Interrupted(_)) => {}
            Err(error) => {
                tracing::warn!("old objects stay in the archive until the next snapshot: {error}")
            }
        };
        self.pruned = Some((newest, Task::start("archive-prune", &job.bucket, prune)?));
        Ok(())
    }
}

impl<M: RawStateMachine> Job<M> {
    /// Begins to store a snapshot. A replay goes on from it with the segment `first`.
    fn upload(&self, history: HistoryId, first: SegmentName) -> io::Result<Next> {
        let exported = self.bucket.wait(self.replica.export_snapshot());
        let snapshot = exported
            .map_err(io::Error::other)?
            .map_err(io::Error::other)?;
        let (position, begun) = (snapshot.position, cluster_time(&self.replica));
        let upload = move |bucket| {
            let parts = Parts::new(bucket, history, begun).upload(snapshot)?;
            Ok(Manifest {
                position,
                first,
                begun,
                parts,
            })
        };
        Task::start("archive-snapshot", &self.bucket, upload).map(Next::Uploading)
    }

    /// A snapshot serves the moments from now on. So it may hold changes that were applied while it was written out.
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
