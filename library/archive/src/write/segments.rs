//! Builds segments from the replica's log, and uploads them.

use std::time::Duration;

use littleraft::error::ReadError;
use littleraft::internal::to_unix_nanos;
use littleraft::raw::{Entry, LogId, RawStateMachine};

use super::job::Job;
use crate::clock::ClockSample;
use crate::error::{ArchiveError, Result};
use crate::names::{SegmentName, SnapshotName};
use crate::segment::{ChainEnd, LastEntry, Segment};
use crate::snapshot::Manifest;
use crate::time::{cluster_time, duration_nanos};
use crate::timeline::Timeline;

/// The idle interval, as a multiple of `max_lag`.
const IDLE_INTERVAL_FACTOR: u32 = 10;
/// The limit of the idle interval, unless `max_lag` is longer.
const IDLE_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// The fields of a [`ChainEnd`] that depend on the segment. [`Job::build_end`] adds the others.
pub(super) struct SegmentMeta {
    pub name: SegmentName,
    pub first_since_gap: u64,
    pub complete_until: u64,
    pub last: LastEntry,
    pub clock: ClockSample,
}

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

    /// Returns the entry at `index`, or `None` if it has not been applied yet.
    pub(super) fn entry_at(&self, index: u64) -> Result<Option<Entry>> {
        // The first entry is returned even if it exceeds the size limit.
        Ok(self.entries(index, 0)?.into_iter().next())
    }

    /// Starts the chain of a timeline, after checking that the store supports conditional writes.
    pub(super) fn start_chain(&self, timeline: &Timeline) -> Result<ChainEnd> {
        // The timeline's record already exists, so creating it again succeeds only if the store
        // ignores preconditions.
        if self.bucket.create(&timeline.path(), timeline)? {
            return Err(ArchiveError::Unconditional(self.bucket.url.to_string()));
        }
        if let Some(origin) = &timeline.origin {
            return self.start_restored_chain(timeline, origin.log_start);
        }
        let clock = ClockSample::in_sync(cluster_time(&self.replica));
        self.mark_gap(timeline, SegmentName::BEGIN, clock)
    }

    /// Starts the chain of a restored cluster with its first entry, which follows `log_start`. An
    /// inherited snapshot makes its segments restorable before it has uploaded a snapshot.
    ///
    /// The returned end is not stored. Every writer derives it from the timeline's record, so all
    /// writers compete for the same first segment.
    fn start_restored_chain(&self, timeline: &Timeline, log_start: LogId) -> Result<ChainEnd> {
        self.barrier()?;
        let created_at = timeline.created_at;
        let meta = SegmentMeta {
            name: SegmentName::BEGIN,
            first_since_gap: SegmentName::BEGIN.number + 1,
            complete_until: created_at,
            last: LastEntry::without_time(log_start),
            clock: ClockSample::in_sync(created_at),
        };
        let end = self.build_end(timeline, meta)?;
        if self.bucket.snapshots(timeline.id)?.is_empty() {
            // The restore has written the first entry, and the first leader the second one, whose
            // time therefore shows when the cluster started running.
            let started_at = match self.entry_at(log_start.index + 2) {
                Err(ArchiveError::Read(ReadError::Compacted { .. })) => None,
                read => read?.map(|entry| entry.time),
            };
            let name = SnapshotName {
                time: started_at.map_or(created_at, |time| time.max(created_at)),
                segment: end.first_since_gap,
                revision: timeline.revision.min(end.revision),
                is_inherited: true,
            };
            let manifest = Manifest {
                position: log_start,
                first_segment: end.next(),
                started_at: created_at,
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
        let last = match self.entry_at(index) {
            // The entry has been compacted, so the current term stands in for its term. This is
            // safe because a replay uses only the index, and a later writer that finds a different
            // term or time in its log starts a new timeline.
            Err(ArchiveError::Read(ReadError::Compacted { .. })) => {
                Some(LastEntry::without_time(LogId::new(index, status.term)))
            }
            read => read?.as_ref().map(LastEntry::from_entry),
        };
        let last = last.ok_or(ArchiveError::Interrupted("the log has not been synced yet"))?;
        let meta = SegmentMeta {
            name,
            // One segment number is skipped, so that the gap is visible in the names.
            first_since_gap: name.number + 2,
            complete_until: now.max(name.from),
            last,
            clock,
        };
        self.upload_segment(Segment {
            end: self.build_end(timeline, meta)?,
            entries: Vec::new(),
        })
    }

    /// Combines `meta` with the writer's settings and the replica's current state.
    pub(super) fn build_end(&self, timeline: &Timeline, meta: SegmentMeta) -> Result<ChainEnd> {
        Ok(ChainEnd {
            name: meta.name,
            first_since_gap: meta.first_since_gap,
            complete_until: meta.complete_until,
            last: meta.last,
            directory_ids: self.directory_ids()?,
            revision: self.read_revision()?,
            retention_nanos: duration_nanos(self.settings.retention),
            idle_interval_nanos: duration_nanos(self.idle_interval()),
            clock: meta.clock,
            timeline: timeline.clone(),
        })
    }

    /// Appends a segment to the chain, and returns the new end.
    pub(super) fn upload_segment(&self, segment: Segment) -> Result<ChainEnd> {
        // Only the wall clock includes the time for which the host was suspended.
        let now = || cluster_time(&self.replica).max(to_unix_nanos((self.wall)()));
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
