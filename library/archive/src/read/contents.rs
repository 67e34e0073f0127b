//! Lists the timelines of an archive, and their restorable time ranges.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::SystemTime;

use crate::Archive;
use crate::catalog::runs;
use crate::clock::{ClockSample, WallClock};
use crate::error::{ArchiveError, Result};
use crate::names::{LogObject, SnapshotName, TimelineId};
use crate::time::{Utc, system_time};
use crate::timeline::Timeline;

/// All timelines of an archive, oldest first. Its `Display` output is a human-readable listing.
#[derive(Clone, Debug)]
pub struct Contents(pub Vec<TimelineSummary>);

/// A summary of one timeline.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TimelineSummary {
    /// The id of the timeline.
    pub id: TimelineId,
    /// The id of the cluster that writes the timeline.
    pub cluster: u64,
    /// The timeline and point in time from which this timeline was restored, if any.
    pub origin: Option<(TimelineId, SystemTime)>,
    /// The restorable time ranges, oldest first. Consecutive ranges are separated by a gap.
    pub spans: Vec<Span>,
    /// Whether the last range is also followed by a gap.
    pub ends_with_gap: bool,
    /// The leader's wall-clock times before and after each clock jump.
    pub clock_jumps: Vec<(SystemTime, SystemTime)>,
    /// The number of snapshots.
    pub snapshots: usize,
    /// The total size of the timeline's objects, in bytes.
    pub bytes: u64,
}

/// A time range in which any point can be restored.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Span {
    /// The first and last restorable times, according to the leader's wall clock.
    pub time_range: RangeInclusive<SystemTime>,
    /// The revisions at these times. They are 0 for a state machine without revisions.
    pub revisions: RangeInclusive<u64>,
}

impl Archive {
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
        self.overviews(timelines.iter())
    }

    pub(super) fn overviews<'a>(
        &self,
        timelines: impl Iterator<Item = &'a Timeline>,
    ) -> Result<Contents> {
        let overviews = timelines.map(|timeline| self.overview(timeline));
        overviews.collect::<Result<_>>().map(Contents)
    }

    fn overview(&self, timeline: &Timeline) -> Result<TimelineSummary> {
        let (id, snapshots) = (timeline.id, self.bucket.snapshots(timeline.id)?);
        let (log, log_bytes) = self.bucket.log(id)?;
        let latest = self
            .bucket
            .end(id)?
            .map_or_else(ClockSample::default, |end| end.clock);
        let clock = WallClock::new(self.bucket.samples(id)?, latest);
        let (mut spans, mut ends_with_gap) = (Vec::new(), false);
        for run in runs(log) {
            let span = self.span(id, &run, &snapshots, &clock)?;
            ends_with_gap = span.as_ref().is_none_or(|(_, is_cut)| *is_cut);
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
        let whole = |segment| match self.bucket.end_of(timeline, segment) {
            Err(ArchiveError::Corrupt { .. }) => Ok(None),
            end => end.map(|end| Some(end).filter(|last| !last.is_gap())),
        };
        let (end, is_cut) = match (whole(last)?, earlier.last()) {
            (None, Some(previous)) => (whole(*previous)?, true),
            (end, _) => (end, false),
        };
        let span = end.filter(|end| end.until >= first.time).map(|end| Span {
            time_range: clock.at(first.time)..=clock.at(end.until),
            revisions: first.revision..=end.revision,
        });
        Ok(span.map(|span| (span, is_cut)))
    }
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|overview| overview.fmt(f))
    }
}

impl fmt::Display for TimelineSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            id,
            cluster,
            snapshots,
            ..
        } = self;
        let (size, s) = (
            self.bytes as f64 / 1e6,
            if *snapshots == 1 { "" } else { "s" },
        );
        writeln!(
            f,
            "timeline {id} of cluster {cluster:x}: {snapshots} snapshot{s}, {size:.3} MB"
        )?;
        if let Some((timeline, time)) = self.origin {
            writeln!(f, "  restored from timeline {timeline} at {}", Utc(time))?;
        }
        if self.spans.is_empty() {
            writeln!(
                f,
                "  nothing to restore: no snapshot has been archived yet, or all have expired"
            )?;
        }
        for (
            at,
            Span {
                time_range,
                revisions,
            },
        ) in self.spans.iter().enumerate()
        {
            write!(
                f,
                "  from {} to {}",
                Utc(Utc::after(*time_range.start()).0.min(*time_range.end())),
                Utc(*time_range.end())
            )?;
            match (revisions.start(), revisions.end()) {
                (_, 0) => writeln!(f)?,
                (first, last) => writeln!(f, ", revisions {first} to {last}")?,
            }
            if self.ends_with_gap || at + 1 < self.spans.len() {
                writeln!(f, "  GAP: the following period was not archived")?;
            }
        }
        for &(from, to) in &self.clock_jumps {
            let (from, to) = (Utc(from), Utc(to));
            writeln!(f, "  the leader's clock jumped from {from} to {to}")?;
        }
        Ok(())
    }
}
