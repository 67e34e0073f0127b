//! Builds segments from the replica's log, and uploads them.

use std::time::Duration;

use littleraft::error::ReadError;
use littleraft::raw::{Entry, LogId, RawStateMachine};

use super::job::Job;
use crate::clock::ClockSample;
use crate::error::{ArchiveError, Result};
use crate::names::{SegmentName, SnapshotName};
use crate::segment::{ChainEnd, LastEntry, Segment};
use crate::snapshot::Manifest;
use crate::time::{cluster_time, duration_nanos, nanos};
use crate::timeline::Timeline;

/// The idle interval, as a multiple of `max_lag`.
const IDLE_INTERVAL_FACTOR: u32 = 10;
/// The limit of the idle interval, unless `max_lag` is longer.
const IDLE_INTERVAL_MAX: Duration = Duration::from_secs(10);

impl<M: RawStateMachine> Job<M> {
    /// Returns the interval at which an idle cluster writes an empty segment. The empty segment
    /// records that the cluster is running and that nothing has changed. A restore to a recent time
    /// may therefore have to wait for the next empty segment.
    pub(super) fn idle_interval(&self) -> Duration {
        self.lag_multiple(IDLE_INTERVAL_FACTOR)
            .min(IDLE_INTERVAL_MAX)
            .max(self.settings.max_lag)
    }

    pub(super) fn entries(&self, first: u64, max_bytes: usize) -> Result<Vec<Entry>> {
        Ok(self
            .bucket
            .wait(self.replica.export_entries(first, max_bytes))??)
    }

    /// Starts the chain of a timeline, after checking that the store supports conditional writes.
    pub(super) fn begin(&self, timeline: &Timeline) -> Result<ChainEnd> {
        if self.bucket.create(&timeline.path(), timeline)? {
            return Err(ArchiveError::Unconditional(self.bucket.url.to_string()));
        }
        if let Some(origin) = &timeline.origin {
            return self.inherit(timeline, origin.begin);
        }
        let clock = ClockSample::in_sync(cluster_time(&self.replica));
        self.mark_gap(timeline, SegmentName::BEGIN, clock)
    }

    /// Starts the chain of a restored cluster with its first entry, which follows `begin`. Its
    /// segments are then restorable before the first snapshot has been uploaded.
    ///
    /// The returned end is not stored. It follows from the timeline's record, so that all writers
    /// compete for the same first segment.
    fn inherit(&self, timeline: &Timeline, begin: LogId) -> Result<ChainEnd> {
        self.barrier()?;
        let opened = timeline.opened;
        let clock = ClockSample::in_sync(timeline.opened);
        let last = LastEntry::new(begin, 0);
        let end = self.end(timeline, SegmentName::BEGIN, 1, opened, last, clock)?;
        if self.bucket.snapshots(timeline.id)?.is_empty() {
            // The restore has written the first entry, and the first leader the second one.
            let started = match self.entries(begin.index + 2, 0) {
                Err(ArchiveError::Read(ReadError::Compacted { .. })) => None,
                entries => entries?.first().map(|entry| entry.time),
            };
            let name = SnapshotName {
                time: started.map_or(opened, |time| time.max(opened)),
                segment: end.run,
                revision: timeline.revision.min(end.revision),
                is_inherited: true,
            };
            let manifest = Manifest {
                position: begin,
                first: end.next(),
                started_at: opened,
                parts: 0,
            };
            self.bucket.create(&name.path(timeline.id), &manifest)?;
        }
        Ok(end)
    }

    /// Writes an empty segment, which indicates that the chain resumes at the current applied
    /// index.
    pub(super) fn mark_gap(
        &self,
        timeline: &Timeline,
        name: SegmentName,
        clock: ClockSample,
    ) -> Result<ChainEnd> {
        let now = cluster_time(&self.replica);
        self.barrier()?;
        let status = self.replica.status();
        let index = status.applied.min(status.durable);
        let last = match self.entries(index, 0) {
            // The entry at `index` has been compacted. Its timestamp is not needed, because later
            // writers will not be able to compare that entry with their logs either.
            Err(ArchiveError::Read(ReadError::Compacted { .. })) => {
                Some(LastEntry::new(LogId::new(index, status.term), 0))
            }
            entries => entries?.first().map(LastEntry::of),
        };
        let last = last.ok_or(ArchiveError::Interrupted("the log has not been synced yet"))?;
        // One segment number is skipped, so that the gap is visible in the names.
        let run = name.number + 2;
        let end = self.end(timeline, name, run, now.max(name.from), last, clock)?;
        let entries = Vec::new();
        self.create(Segment { end, entries })
    }

    pub(super) fn end(
        &self,
        timeline: &Timeline,
        name: SegmentName,
        run: u64,
        until: u64,
        last: LastEntry,
        clock: ClockSample,
    ) -> Result<ChainEnd> {
        Ok(ChainEnd {
            name,
            run,
            until,
            last,
            directories: self.directories()?,
            revision: self.read_revision()?,
            retention: duration_nanos(self.settings.retention),
            idle_interval: duration_nanos(self.idle_interval()),
            clock,
            timeline: timeline.clone(),
        })
    }

    pub(super) fn create(&self, segment: Segment) -> Result<ChainEnd> {
        // Only the wall clock includes the time for which the host was suspended.
        let now = || cluster_time(&self.replica).max(nanos((self.wall)()));
        if self.bucket.append(&segment, now)? {
            Ok(segment.end)
        } else {
            Err(ArchiveError::Interrupted(
                "another writer created the segment first",
            ))
        }
    }

    pub(super) fn read_revision(&self) -> Result<u64> {
        Ok(self
            .bucket
            .wait(self.replica.read_stale(self.revision))??
            .value)
    }
}
