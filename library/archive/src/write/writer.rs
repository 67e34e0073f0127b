//! Adds segments and snapshots to one history.
//!
//! Invariants: only committed entries are archived. A segment is created only if its name is free, so a chain never forks. A snapshot gets its
//! manifest only after the chain has reached the time at which its last part was stored.

use std::io;
use std::time::{Duration, Instant};

use little_raft::export::ExportError;
use little_raft::storage::Entry;
use little_raft::{Position, StateMachine};

use super::Job;
use super::prune::prune;
use super::task::Task;
use crate::error::{ArchiveError, Result};
use crate::history::History;
use crate::names::{SegmentName, SnapshotName};
use crate::segment::{End, Segment};
use crate::snapshot::{Manifest, Parts};
use crate::time::{Utc, length, moment};

/// The most bytes of entries in a segment, unless one entry has more.
const SEGMENT_BYTES_MAX: usize = 4 << 20;
/// An idle group writes an empty segment after so many times the greatest lag. It says that nothing has happened.
const IDLE: u32 = 60;
/// A writer looks after so many times the greatest lag whether its history is still there.
const CHECK: u32 = 10;

pub(super) struct Writer<'a, M: StateMachine> {
    job: &'a Job<M>,
    history: History,
    end: End,
    /// The newest snapshot since the last gap. Without one, the segments are of no use.
    snapshot: Option<SnapshotName>,
    next_snapshot: NextSnapshot,
    pruning: Option<Task<()>>,
    checked: Instant,
}

enum NextSnapshot {
    /// It is begun when it is due, but not before this instant.
    NotBefore(Instant),
    Uploading(Task<io::Result<Manifest>>),
    /// Its parts are stored, and it waits for the chain.
    Uploaded(SnapshotName, Manifest),
}

impl<'a, M: StateMachine> Writer<'a, M> {
    pub fn take_over(job: &'a Job<M>) -> Result<Self> {
        let (history, end) = job.find_history()?;
        let end = match end {
            Some(end) => end,
            None => job.mark_gap(&history, SegmentName::BEGIN)?,
        };
        let newest = job.bucket.snapshots(history.id)?.pop();
        let snapshot = newest.filter(|it| it.segment >= end.run && it.time <= end.until);
        if let Some(snapshot) = snapshot {
            job.progress.archived(end.until, snapshot.time);
        }
        Ok(Self {
            job,
            history,
            end,
            snapshot,
            next_snapshot: NextSnapshot::NotBefore(Instant::now()),
            pruning: None,
            checked: Instant::now(),
        })
    }

    /// Does what is due. Returns whether the chain has caught up.
    pub fn step(&mut self) -> Result<bool> {
        let (now, begun) = (self.job.replica.time(), Instant::now());
        self.advance_snapshot()?;
        let has_caught_up = !self.is_segment_due(now) || self.append()?;
        self.publish_snapshot()?;
        if let Some(snapshot) = self.snapshot {
            self.job.progress.archived(self.end.until, snapshot.time);
            if has_caught_up {
                self.job.progress.is_up_to_date(now, begun);
            }
        }
        Ok(has_caught_up)
    }

    fn is_segment_due(&self, now: u64) -> bool {
        self.job.replica.status().applied > self.end.last.0.index
            || now.saturating_sub(self.end.until) >= length(self.lags(IDLE))
            || self.job.progress.wanted() > self.end.until
            || matches!(self.next_snapshot, NextSnapshot::Uploaded(..))
    }

    /// Writes the next segment. Returns whether the chain has caught up.
    fn append(&mut self) -> Result<bool> {
        self.check()?;
        // After the barrier, all is applied here that was acknowledged before `now`.
        let (job, now) = (self.job, self.job.replica.time());
        job.bucket.wait(job.replica.read_barrier())??;
        let applied = job.replica.status().applied;
        let entries = match job.entries(self.end.last.0.index + 1, SEGMENT_BYTES_MAX) {
            Err(ArchiveError::Export(ExportError::Compacted(_))) => {
                return self.skip().map(|()| false);
            }
            entries => entries?,
        };
        let last = entries
            .last()
            .map_or(self.end.last, |it| (it.position, it.time));
        let has_caught_up = last.0.index >= applied;
        if entries.is_empty() && !has_caught_up {
            // The leader's own disk is behind the others. The next step comes after the usual pause.
            return Ok(true);
        }
        let until = if has_caught_up {
            now.max(last.1)
        } else {
            last.1
        };
        let end = job.end(
            self.end.next(),
            self.end.run,
            until.max(self.end.until),
            last,
        )?;
        self.end = job.create(&self.history, Segment { end, entries })?;
        Ok(has_caught_up)
    }

    /// Goes on behind the entries that the log has lost.
    fn skip(&mut self) -> Result<()> {
        let since = Utc(moment(self.end.restorable_until()));
        self.end = self.job.mark_gap(&self.history, self.end.next())?;
        tracing::warn!(
            "the archive has a gap after {since}: the log no longer has those entries; it goes on with a snapshot"
        );
        (self.snapshot, self.next_snapshot) = (None, NextSnapshot::NotBefore(Instant::now()));
        Ok(())
    }

    /// A bucket may have been emptied, or made anew. It would take further segments, and nothing could be restored from them.
    fn check(&mut self) -> Result<()> {
        if self.checked.elapsed() < self.lags(CHECK) {
            return Ok(());
        }
        let snapshot = self.snapshot.map(|it| it.path(self.history.id));
        for name in snapshot.into_iter().chain([self.history.path()]) {
            if self.job.bucket.find(&name)?.is_none() {
                let url = &self.job.bucket.url;
                tracing::warn!(
                    "the object {name} has disappeared from {url}; the archive goes on with a snapshot"
                );
                return Err(ArchiveError::damaged(&name, "is missing"));
            }
        }
        self.checked = Instant::now();
        Ok(())
    }

    fn advance_snapshot(&mut self) -> Result<()> {
        let job = self.job;
        let age = |it: SnapshotName| job.replica.time().saturating_sub(it.time);
        let is_due =
            (self.snapshot).is_none_or(|it| age(it) >= length(job.settings.snapshot_interval));
        let next = match &mut self.next_snapshot {
            NextSnapshot::NotBefore(at) if is_due && *at <= Instant::now() => self.upload(),
            NextSnapshot::Uploading(task) => match task.result() {
                Some(manifest) => {
                    manifest.and_then(|it| job.uploaded(it).map_err(io::Error::other))
                }
                None => return Ok(()),
            },
            _ => return Ok(()),
        };
        // The chain goes on meanwhile, since it may be restored from an earlier snapshot.
        self.next_snapshot = next.unwrap_or_else(|error| {
            tracing::warn!("no snapshot was archived, and it is tried again: {error}");
            job.progress.failed(&error.into());
            NextSnapshot::NotBefore(Instant::now() + self.lags(CHECK))
        });
        Ok(())
    }

    fn upload(&self) -> io::Result<NextSnapshot> {
        let (job, history) = (self.job, self.history.id);
        let exported = job.bucket.wait(job.replica.export_snapshot());
        let snapshot = exported
            .map_err(io::Error::other)?
            .map_err(io::Error::other)?;
        let (position, first, begun) = (snapshot.position, self.end.next(), job.replica.time());
        let task = Task::start("archive-snapshot", &job.bucket, move |bucket| {
            let parts = Parts::new(bucket, history, begun).upload(snapshot)?;
            Ok(Manifest {
                position,
                first,
                begun,
                parts,
            })
        });
        task.map(NextSnapshot::Uploading)
    }

    fn publish_snapshot(&mut self) -> Result<()> {
        let NextSnapshot::Uploaded(name, manifest) = self.next_snapshot else {
            return Ok(());
        };
        if self.end.until < name.time {
            return Ok(());
        }
        // If the name is taken, a retry has met its own first attempt.
        self.job
            .bucket
            .create(&name.path(self.history.id), &manifest)?;
        (self.snapshot, self.next_snapshot) = (Some(name), NextSnapshot::NotBefore(Instant::now()));
        if self.pruning.as_mut().is_none_or(|it| it.result().is_some()) {
            let (history, retention) = (self.history.clone(), self.end.retention);
            self.pruning = Some(Task::start(
                "archive-prune",
                &self.job.bucket,
                move |bucket| match prune(&bucket, &history, name, retention) {
                    Ok(()) | Err(ArchiveError::Interrupted(_)) => {}
                    Err(error) => tracing::warn!(
                        "old objects stay in the archive until the next snapshot: {error}"
                    ),
                },
            )?);
        }
        Ok(())
    }

    fn lags(&self, count: u32) -> Duration {
        self.job.settings.max_lag.saturating_mul(count)
    }
}

impl<M: StateMachine> Job<M> {
    pub(super) fn entries(&self, first: u64, bytes_max: usize) -> Result<Vec<Entry>> {
        Ok(self
            .bucket
            .wait(self.replica.export_entries(first, bytes_max))??)
    }

    /// Writes a segment without entries. It says that the chain goes on from what is applied now.
    fn mark_gap(&self, history: &History, name: SegmentName) -> Result<End> {
        let now = self.replica.time();
        self.bucket.wait(self.replica.read_barrier())??;
        let status = self.replica.status();
        let index = status.applied.min(status.durable);
        let last = match self.entries(index, 0) {
            // The log begins right behind that entry. No later writer will find the entry either.
            Err(ArchiveError::Export(ExportError::Compacted(_))) => {
                Some((Position::new(index, status.term), 0))
            }
            entries => entries?.first().map(|it| (it.position, it.time)),
        };
        let last = last.ok_or(ArchiveError::Interrupted("the log is still being flushed"))?;
        let end = self.end(name, name.number + 2, now.max(name.from), last)?;
        let entries = Vec::new();
        self.create(history, Segment { end, entries })
    }

    fn end(&self, name: SegmentName, run: u64, until: u64, last: (Position, u64)) -> Result<End> {
        Ok(End {
            name,
            run,
            until,
            last,
            directories: self.directories()?,
            revision: self.read_revision()?,
            retention: length(self.settings.retention),
        })
    }

    fn create(&self, history: &History, segment: Segment) -> Result<End> {
        match self
            .bucket
            .create(&segment.end.name.path(history.id), &segment)?
        {
            true => Ok(segment.end),
            false => Err(ArchiveError::Interrupted("another writer has been quicker")),
        }
    }

    /// A snapshot serves the moments from now on. So it may hold changes that were applied while it was written out.
    fn uploaded(&self, manifest: Manifest) -> Result<NextSnapshot> {
        let name = SnapshotName {
            revision: self.read_revision()?,
            time: self.replica.time(),
            segment: manifest.first.number,
        };
        Ok(NextSnapshot::Uploaded(name, manifest))
    }

    fn read_revision(&self) -> Result<u64> {
        Ok(self
            .bucket
            .wait(self.replica.read_stale(self.revision))??
            .value)
    }
}
