//! Lists and extends the objects of a timeline. Objects with unrecognized names are ignored.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use object_store::ObjectMeta;

use crate::bucket::Bucket;
use crate::clock::{ClockSample, WallClock};
use crate::error::{ArchiveError, Result};
use crate::names::{LogObject, SegmentName, SnapshotName, TimelineId};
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

    /// Returns the [hours](SegmentName::hour) for which `dir` has a subdirectory, oldest first.
    pub fn hours(&self, dir: &str) -> Result<Vec<String>> {
        let mut hours = Vec::new();
        for day in self.children(dir)? {
            let of_day = self.children(&format!("{dir}/{day}"))?;
            hours.extend(of_day.iter().map(|hour| format!("{day}/{hour}")));
        }
        Ok(hours)
    }

    /// Returns the relative names of the subdirectories of `dir`.
    fn children(&self, dir: &str) -> Result<BTreeSet<String>> {
        let dirs = self.dirs(dir)?;
        let names = dirs.iter().filter_map(|path| path.rsplit('/').next());
        Ok(names.map(Into::into).collect())
    }

    /// Returns the original and merged segments of an hour, oldest first.
    ///
    /// The originals are listed first, so that a concurrent merge cannot hide a segment: if the
    /// original is already deleted, its merged copy exists before the second listing starts.
    pub fn log_of_hour(&self, timeline: TimelineId, hour: &str) -> Result<Vec<LogObject>> {
        let dir = format!("{}/{hour}", timeline.log());
        let mut objects = self.names(&dir, LogObject::parse_original)?;
        objects.extend(self.merged_of_hour(timeline, hour)?);
        objects.sort();
        Ok(objects)
    }

    pub fn merged_of_hour(&self, timeline: TimelineId, hour: &str) -> Result<Vec<LogObject>> {
        self.names(
            &format!("{}/{hour}", timeline.merged()),
            LogObject::parse_merged,
        )
    }

    /// Returns all original and merged segments.
    pub fn log(&self, timeline: TimelineId) -> Result<Vec<LogObject>> {
        self.log_with_bytes(timeline).map(|(objects, _)| objects)
    }

    /// Returns all original and merged segments, and their total size. As in
    /// [`log_of_hour`](Self::log_of_hour), the originals are listed first.
    pub fn log_with_bytes(&self, timeline: TimelineId) -> Result<(Vec<LogObject>, u64)> {
        let mut objects = Vec::new();
        let mut bytes = 0;
        let mut add = |listed: Vec<ObjectMeta>, parse: fn(&str) -> Option<LogObject>| {
            bytes += listed.iter().map(|object| object.size).sum::<u64>();
            objects.extend(parse_names(&listed, parse));
        };
        for hour in self.hours(&timeline.log())? {
            let dir = format!("{}/{hour}", timeline.log());
            add(self.list(&dir)?, LogObject::parse_original);
        }
        add(self.list(&timeline.merged())?, LogObject::parse_merged);
        Ok((objects, bytes))
    }

    /// Returns the end of a timeline, or `None` if the timeline has no segments. Corrupt segments
    /// are skipped, so that a single corrupt segment cannot block all restores.
    pub fn chain_end(&self, timeline: TimelineId) -> Result<Option<ChainEnd>> {
        let last_intact = |objects: Vec<LogObject>| {
            let mut ends = objects
                .into_iter()
                .map(|object| self.end_of(timeline, object));
            ends.rfind(|end| !matches!(end, Err(ArchiveError::Corrupt { .. })))
        };
        let newest_first = |suffix: &str| -> Result<_> {
            let mut names = self.children(&(timeline.log() + suffix))?;
            names.extend(self.children(&(timeline.merged() + suffix))?);
            Ok(names.into_iter().rev())
        };
        for day in newest_first("")? {
            for hour in newest_first(&format!("/{day}"))? {
                if let Some(end) =
                    last_intact(self.log_of_hour(timeline, &format!("{day}/{hour}"))?)
                {
                    return end.map(Some);
                }
            }
        }
        last_intact(vec![SegmentName::BEGIN.into()]).transpose()
    }

    /// Reads a segment, and returns the state of the chain after it.
    pub fn end_of(&self, timeline: TimelineId, object: impl Into<LogObject>) -> Result<ChainEnd> {
        Ok(self.read::<Segment>(&object.into().path(timeline))?.end)
    }

    /// Creates a segment, and returns whether it has become part of the chain. `now` returns the
    /// current time.
    ///
    /// Merging frees the names of old segments, so the conditional write alone would let a writer
    /// that was paused for minutes fork the chain.
    pub fn append(&self, segment: &Segment, now: impl FnOnce() -> u64) -> Result<bool> {
        let timeline = segment.end.timeline.id;
        let name = segment.end.name;
        if !self.create(&name.path(timeline), segment)? {
            return Ok(false);
        }
        // A segment is merged only after the merge delay, so a recent name cannot have been freed.
        // Only half of the delay is relied on, to allow for clock differences between writers.
        if now().saturating_sub(name.from) < self.merge_policy.delay / 2 {
            return Ok(true);
        }
        let merged = self.merged_of_hour(timeline, &name.hour())?;
        Ok(merged.iter().all(|object| object.last < name.number))
    }

    pub fn names<N: Ord>(&self, dir: &str, parse: fn(&str) -> Option<N>) -> Result<Vec<N>> {
        Ok(parse_names(&self.list(dir)?, parse))
    }
}

/// Parses and sorts the names of these objects.
pub(crate) fn parse_names<N: Ord>(objects: &[ObjectMeta], parse: fn(&str) -> Option<N>) -> Vec<N> {
    let names = objects
        .iter()
        .filter_map(|object| parse(object.location.filename()?));
    let mut names: Vec<N> = names.collect();
    names.sort();
    names
}

/// Sorts objects, and omits those whose segments are all contained in a merged segment.
pub(crate) fn without_duplicates(mut objects: Vec<LogObject>) -> Vec<LogObject> {
    objects.sort_by_key(|object| (object.first.number, Reverse(*object)));
    objects.dedup_by(|object, previous| object.last <= previous.last);
    objects
}

/// Groups objects into non-empty runs of consecutively numbered segments, oldest first.
pub(crate) fn runs(objects: Vec<LogObject>) -> Vec<Vec<LogObject>> {
    let objects = without_duplicates(objects);
    let runs = objects.chunk_by(|a, b| b.first.number <= a.last.saturating_add(1));
    runs.map(Vec::from).collect()
}
