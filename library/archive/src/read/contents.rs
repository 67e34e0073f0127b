//! Lists the timelines of an archive, and their restorable time ranges.

use std::time::SystemTime;

use littleraft::raw::LogId;

use crate::archive::Archive;
use crate::catalog::runs;
use crate::clock::{ClockSample, WallClock};
use crate::error::{ArchiveError, Result};
use crate::names::{LogObject, SnapshotName, TimelineId};
use crate::summary::{Contents, Span, TimelineSummary};
use crate::time::system_time;
use crate::timeline::Timeline;

/// The last restorable entry of a cluster.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ArchivedEntry {
    /// The timeline that contains the entry.
    pub timeline: TimelineId,
    /// The position of the entry in the cluster's log.
    pub position: LogId,
    /// The time up to which the timeline is complete, according to the leader's wall clock.
    pub time: SystemTime,
}

impl Archive {
    /// Returns the last entry of a cluster that can be restored, or `None` if its timelines do not
    /// end with a restorable state. Compare it with a survivor's log before a quorum-loss recovery.
    ///
    /// # Errors
    /// Returns an error if a request to the store fails or the key is wrong.
    pub fn last_entry(&self, cluster: u64) -> Result<Option<ArchivedEntry>> {
        let mut entries = Vec::new();
        for timeline in self.bucket.timelines()? {
            if timeline.cluster == cluster
                && let Some(found) = self.candidate(timeline.id)?
                && found
                    .snapshots
                    .last()
                    .is_some_and(|name| name.segment >= found.end.first_since_gap)
            {
                entries.push(ArchivedEntry {
                    timeline: timeline.id,
                    position: found.end.last.position,
                    time: found.end_time(),
                });
            }
        }
        Ok(entries.into_iter().max_by_key(|entry| entry.time))
    }

    /// Lists the timelines in the archive. The listing is based on object names, so use
    /// [`verify`](Self::verify) to check that the objects are intact.
    ///
    /// # Errors
    /// Returns an error if a request to the store fails, the key is wrong, or the archive is empty.
    pub fn contents(&self) -> Result<Contents> {
        let timelines = self.bucket.timelines()?;
        if timelines.is_empty() {
            return Err(ArchiveError::Empty(self.bucket.url.to_string()));
        }
        self.summaries(timelines.iter())
    }

    pub(super) fn summaries<'a>(
        &self,
        timelines: impl Iterator<Item = &'a Timeline>,
    ) -> Result<Contents> {
        let summaries = timelines.map(|timeline| self.summary(timeline));
        summaries.collect::<Result<_>>().map(Contents)
    }

    fn summary(&self, timeline: &Timeline) -> Result<TimelineSummary> {
        let id = timeline.id;
        let snapshots = self.bucket.snapshots(timeline.id)?;
        let (log, log_bytes) = self.bucket.log_with_bytes(id)?;
        let latest = self
            .bucket
            .chain_end(id)?
            .map_or_else(ClockSample::default, |end| end.clock);
        let clock = WallClock::new(self.bucket.samples(id)?, latest);
        let mut spans = Vec::new();
        let mut ends_with_gap = false;
        for run in runs(log) {
            let span = self.span(id, &run, &snapshots, &clock)?;
            ends_with_gap = span.as_ref().is_none_or(|(_, has_gap)| *has_gap);
            spans.extend(span.map(|(span, _)| span));
        }
        let parts = self.bucket.list(&id.parts())?;
        Ok(TimelineSummary {
            id,
            cluster: timeline.cluster,
            origin: timeline
                .origin
                .as_ref()
                .map(|origin| (origin.timeline, system_time(origin.time))),
            ends_with_gap: ends_with_gap && !spans.is_empty(),
            spans,
            clock_jumps: clock.jumps(),
            snapshots: snapshots.len(),
            bytes: log_bytes + parts.iter().map(|object| object.size).sum::<u64>(),
        })
    }

    /// Returns the restorable range of a run of consecutive segments that has a snapshot. Also
    /// returns whether the run's last segment is unusable.
    fn span(
        &self,
        timeline: TimelineId,
        run: &[LogObject],
        snapshots: &[SnapshotName],
        clock: &WallClock,
    ) -> Result<Option<(Span, bool)>> {
        let Some((&last, earlier)) = run.split_last() else {
            return Ok(None);
        };
        let numbers = run[0].first.number..=last.last;
        let Some(first) = snapshots
            .iter()
            .find(|snapshot| numbers.contains(&snapshot.segment))
        else {
            return Ok(None);
        };
        let intact_end = |segment| match self.bucket.end_of(timeline, segment) {
            Err(ArchiveError::Corrupt { .. }) => Ok(None),
            end => end.map(|end| Some(end).filter(|last| !last.is_gap())),
        };
        let (end, ends_with_gap) = match (intact_end(last)?, earlier.last()) {
            (None, Some(previous)) => (intact_end(*previous)?, true),
            (end, _) => (end, false),
        };
        let span = end
            .filter(|end| end.complete_until >= first.time)
            .map(|end| Span {
                time_range: clock.at(first.time)..=clock.at(end.complete_until),
                revisions: first.revision..=end.revision,
            });
        Ok(span.map(|span| (span, ends_with_gap)))
    }
}
