//! Lists the objects of a timeline. Objects with unrecognized names are ignored.

use object_store::ObjectMeta;

use crate::bucket::Bucket;
use crate::clock::{ClockSample, WallClock};
use crate::error::{ArchiveError, Result};
use crate::names::{SegmentName, SnapshotName, TimelineId};
use crate::segment::{ChainEnd, Segment};

impl Bucket {
    /// Returns the snapshots, oldest first.
    pub fn snapshots(&self, timeline: TimelineId) -> Result<Vec<SnapshotName>> {
        self.names(&timeline.snapshots(), SnapshotName::parse)
    }

    /// Returns the archived clock samples, oldest first.
    pub fn samples(&self, timeline: TimelineId) -> Result<Vec<ClockSample>> {
        self.names(&timeline.clock(), ClockSample::parse)
    }

    /// Returns the wall clock of the timeline that ends with `end`.
    pub fn wall_clock(&self, end: &ChainEnd) -> Result<WallClock> {
        Ok(WallClock::new(self.samples(end.timeline.id)?, end.clock))
    }

    /// Returns the hourly segment directories, oldest first, starting with the one that contains
    /// `first`.
    pub fn hours(&self, timeline: TimelineId, first: SegmentName) -> Result<Vec<String>> {
        let (first, mut hours) = (first.dir(timeline), Vec::new());
        for day in self.dirs(&timeline.log())? {
            if day >= first || first.starts_with(&day) {
                hours.extend(self.dirs(&day)?);
            }
        }
        hours.retain(|hour| *hour >= first);
        Ok(hours)
    }

    /// Returns the segments of an hour, oldest first.
    pub fn segments(&self, hour: &str) -> Result<Vec<SegmentName>> {
        self.names(hour, SegmentName::parse)
    }

    /// Returns the end of a timeline, or `None` if the timeline has no segments. Corrupt segments
    /// are skipped, so that a single corrupt segment cannot block all restores.
    pub fn end(&self, timeline: TimelineId) -> Result<Option<ChainEnd>> {
        let first_intact = |segments: Vec<SegmentName>| {
            let mut ends = segments
                .into_iter()
                .rev()
                .map(|segment| self.end_of(timeline, segment));
            ends.find(|end| !matches!(end, Err(ArchiveError::Corrupt { .. })))
        };
        for day in self.dirs(&timeline.log())?.iter().rev() {
            for hour in self.dirs(day)?.iter().rev() {
                if let Some(end) = first_intact(self.segments(hour)?) {
                    return end.map(Some);
                }
            }
        }
        first_intact(vec![SegmentName::BEGIN]).transpose()
    }

    pub fn end_of(&self, timeline: TimelineId, segment: SegmentName) -> Result<ChainEnd> {
        Ok(self.read::<Segment>(&segment.path(timeline))?.end)
    }

    pub fn names<N: Ord>(&self, dir: &str, parse: fn(&str) -> Option<N>) -> Result<Vec<N>> {
        Ok(parsed(&self.list(dir)?, parse))
    }
}

/// Parses and sorts the names of these objects.
pub(crate) fn parsed<N: Ord>(objects: &[ObjectMeta], parse: fn(&str) -> Option<N>) -> Vec<N> {
    let names = objects
        .iter()
        .filter_map(|object| parse(object.location.filename()?));
    let mut names: Vec<N> = names.collect();
    names.sort();
    names
}
