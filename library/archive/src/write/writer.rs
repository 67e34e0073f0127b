//! Appends segments and snapshots to one timeline.
//!
//! Invariants:
//!
//! - Only committed entries are archived.
//! - A segment is created only if its name is unused, so a chain never forks.
//! - A snapshot's manifest is written only after the chain has reached the time at which its last
//!   part was stored.

use std::thread;
use std::time::Instant;

use littleraft::error::ReadError;
use littleraft::raw::RawStateMachine;

use super::job::{Job, POLL_INTERVAL};
use super::maintenance::Maintenance;
use super::segments::SegmentMeta;
use super::snapshots::Snapshots;
use super::status::Check;
use crate::clock::{ClockSample, SampleFilter};
use crate::error::{ArchiveError, MISSING, Result};
use crate::segment::{ChainEnd, LastEntry, Segment};
use crate::time::{Utc, cluster_time, duration_nanos, system_time};
use crate::timeline::Timeline;

/// The size limit of the entries in a segment, which a single entry may exceed.
const SEGMENT_BYTES_MAX: usize = 4 << 20;
/// The interval at which a writer checks that its timeline still exists, as a multiple of
/// `max_lag`.
const CHECK_INTERVAL_FACTOR: u32 = 10;

pub(super) struct Writer<'a, M: RawStateMachine> {
    job: &'a Job<M>,
    timeline: Timeline,
    end: ChainEnd,
    snapshots: Snapshots,
    maintenance: Maintenance,
    clock: SampleFilter,
    checked_at: Instant,
}

impl<'a, M: RawStateMachine> Writer<'a, M> {
    /// Creates a writer that resumes from the state in the store. If this replica's `previous`
    /// writer failed while writing the same run of segments, the new writer continues that writer's
    /// snapshot upload. If the upload restarted after every failure, a large snapshot might never
    /// complete on an unreliable store.
    pub fn take_over(job: &'a Job<M>, previous: &mut Option<Self>) -> Result<Self> {
        let (timeline, end) = job.find_timeline()?;
        let end = match end {
            Some(end) => end,
            None => job.start_chain(&timeline)?,
        };
        Self::resume(job, timeline, end, previous)
    }

    /// Continues a timeline after `end`.
    pub fn resume(
        job: &'a Job<M>,
        timeline: Timeline,
        end: ChainEnd,
        previous: &mut Option<Self>,
    ) -> Result<Self> {
        if job.bucket.find(&timeline.path())?.is_none() {
            // The timeline's record has disappeared from the store, so the parts of an unfinished
            // snapshot may have disappeared too.
            *previous = None;
            job.bucket.create(&timeline.path(), &timeline)?;
        }
        let clock = SampleFilter::resume(job.bucket.samples(timeline.id)?.pop(), end.clock);
        let newest = job.bucket.snapshots(timeline.id)?.pop();
        let continues = |writer: &Self| {
            (writer.timeline.id, writer.end.first_since_gap) == (timeline.id, end.first_since_gap)
                && writer.end.name <= end.name
        };
        let previous = previous.take().filter(continues);
        let tasks = previous.map(|writer| (writer.snapshots, writer.maintenance));
        let (mut snapshots, maintenance) = tasks.unwrap_or_default();
        // A snapshot is usable if no gap follows it, and the chain has reached its time.
        snapshots.newest = newest.filter(|name| {
            name.segment >= end.first_since_gap
                && (name.is_inherited || name.time <= end.complete_until)
        });
        let writer = Self {
            job,
            timeline,
            end,
            snapshots,
            maintenance,
            clock,
            checked_at: Instant::now(),
        };
        writer.publish_progress();
        Ok(writer)
    }

    /// Performs all work that is due. Returns whether the chain has caught up.
    pub fn step(&mut self) -> Result<bool> {
        let job = self.job;
        let now = cluster_time(&job.replica);
        let started_at = Instant::now();
        self.record_clock()?;
        self.snapshots.prune(job, &self.timeline)?;
        if let Some(findings) = self.maintenance.advance(job, &self.end)? {
            job.progress.record_check(Check::Periodic, findings.first());
            self.snapshots.replace_if_affected(&findings);
        }
        self.snapshots.advance(job, self.timeline.id, &self.end);
        let has_caught_up = !self.is_segment_due(now) || self.append()?;
        self.snapshots.publish(job, self.timeline.id, &self.end)?;
        self.publish_progress();
        if has_caught_up && self.snapshots.newest.is_some() {
            job.progress.set_up_to_date(now, started_at);
        }
        Ok(has_caught_up)
    }

    /// Archives the offset between the wall clock and cluster time if it has changed.
    pub fn record_clock(&mut self) -> Result<()> {
        let now = ClockSample::read(|| cluster_time(&self.job.replica), self.job.wall);
        for sample in self.clock.observe(now).into_iter().flatten() {
            self.job.bucket.put(&sample.path(self.timeline.id), &[])?;
        }
        Ok(())
    }

    fn publish_progress(&self) {
        if let Some(snapshot) = self.snapshots.newest {
            self.job.progress.record_archived(&self.end, snapshot.time);
        }
    }

    fn is_segment_due(&self, now: u64) -> bool {
        self.job.replica.status().applied > self.end.last.position.index
            || now.saturating_sub(self.end.complete_until)
                >= duration_nanos(self.job.idle_interval())
            || self.job.progress.flush_time() > self.end.complete_until
            || self.snapshots.awaits_chain()
    }

    /// Writes the next segment. Returns whether the chain has caught up.
    fn append(&mut self) -> Result<bool> {
        self.check_timeline_exists()?;
        // After the barrier, this replica has applied everything that was acknowledged before
        // `now`.
        let now = cluster_time(&self.job.replica);
        self.job.barrier()?;
        self.append_applied(Some(now))
    }

    /// Writes a segment of applied entries. All entries that were acknowledged before
    /// `barrier_time`, if there is one, must already be applied.
    fn append_applied(&mut self, barrier_time: Option<u64>) -> Result<bool> {
        let job = self.job;
        let applied = job.replica.status().applied;
        let entries = match job.entries(self.end.last.position.index + 1, SEGMENT_BYTES_MAX) {
            Err(ArchiveError::Read(ReadError::Compacted { .. })) => {
                return self.record_gap().map(|()| false);
            }
            entries => entries?,
        };
        let last = entries.last().map_or(self.end.last, LastEntry::from_entry);
        let has_caught_up = last.position.index >= applied;
        if entries.is_empty() && !has_caught_up {
            // The leader's own disk lags behind the disks of its followers, so retry after the
            // usual interval.
            return Ok(true);
        }
        let complete_until = match barrier_time {
            Some(time) if has_caught_up => time.max(last.time),
            _ => last.time,
        };
        let meta = SegmentMeta {
            name: self.end.next(),
            first_since_gap: self.end.first_since_gap,
            complete_until: complete_until.max(self.end.complete_until),
            last,
            clock: self.clock.latest,
        };
        let end = job.build_end(&self.timeline, meta)?;
        self.end = job.upload_segment(Segment { end, entries })?;
        Ok(has_caught_up)
    }

    /// Archives all applied entries. This needs no quorum, because applied entries are committed.
    /// Since there is no read barrier, each segment only covers the time up to its last entry.
    pub fn drain(&mut self) -> Result<()> {
        let applied = self.job.replica.status().applied;
        while self.end.last.position.index < applied {
            let before = self.end.name;
            self.append_applied(None)?;
            if self.end.name == before {
                // The next entry is not yet durable on this replica.
                thread::park_timeout(POLL_INTERVAL);
            }
        }
        self.publish_progress();
        Ok(())
    }

    /// Records a gap, and resumes at the applied index with a new snapshot.
    fn record_gap(&mut self) -> Result<()> {
        let since = Utc(system_time(self.end.restorable_until()));
        self.end = self
            .job
            .mark_gap(&self.timeline, self.end.next(), self.clock.latest)?;
        tracing::warn!(
            "the archive has a gap after {since}, because the next log entries were compacted \
             before they were archived; resuming with a snapshot"
        );
        self.snapshots = Snapshots::default();
        Ok(())
    }

    /// Checks that the timeline still exists. An emptied or recreated bucket would accept further
    /// segments, but nothing could be restored from them.
    fn check_timeline_exists(&mut self) -> Result<()> {
        if self.checked_at.elapsed() < self.job.lag_multiple(CHECK_INTERVAL_FACTOR) {
            return Ok(());
        }
        let snapshot = self
            .snapshots
            .newest
            .map(|name| name.path(self.timeline.id));
        for name in snapshot.into_iter().chain([self.timeline.path()]) {
            if self.job.bucket.find(&name)?.is_none() {
                let url = &self.job.bucket.url;
                tracing::warn!("object {name} has disappeared from {url} and will be replaced");
                return Err(ArchiveError::corrupt(&name, MISSING));
            }
        }
        self.checked_at = Instant::now();
        Ok(())
    }
}
