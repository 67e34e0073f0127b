//! Finds missing and corrupt objects. The writer may compact and prune the archive concurrently.

use std::collections::HashSet;

use crate::archive::Archive;
use crate::bucket::Bucket;
use crate::catalog::{runs, without_duplicates};
use crate::chain::Fetcher;
use crate::error::{ArchiveError, MISSING, Result};
use crate::names::{LogObject, SegmentName, SnapshotName, TimelineId};
use crate::segment::{ChainEnd, Segment};
use crate::snapshot::Manifest;
use crate::summary::Contents;
use crate::timeline::Timeline;

/// The part of a timeline that a problem affects.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Location {
    Record,
    Snapshot(SnapshotName),
    /// A range of segments that ends with this number.
    Segments(u64),
}

/// The problems in one timeline, at most one per location.
#[derive(Debug, Default)]
pub(crate) struct Findings(Vec<(Location, ArchiveError)>);

impl Findings {
    /// Returns a description of the first problem, if there is one.
    pub fn first(&self) -> Option<String> {
        self.0.first().map(|(_, error)| error.to_string())
    }

    /// Returns whether a problem prevents a replay from `snapshot` to the end of the timeline.
    pub fn prevent_replay_from(&self, snapshot: SnapshotName) -> bool {
        self.0.iter().any(|(location, _)| match *location {
            Location::Record => false,
            Location::Snapshot(name) => name == snapshot,
            Location::Segments(last) => last >= snapshot.segment,
        })
    }

    /// Returns a segment if it is intact, and records it if it is corrupt. A missing segment may
    /// have been merged since it was listed, so only [`Bucket::find_missing`] reports it.
    pub fn check_segment(
        &mut self,
        object: LogObject,
        read: Result<Segment>,
    ) -> Result<Option<Segment>> {
        match read {
            Err(error) if error.is_missing() => Ok(None),
            read => self.check(Location::Segments(object.last), read),
        }
    }

    /// Records corruption, and propagates all other errors.
    fn check<T>(&mut self, location: Location, read: Result<T>) -> Result<Option<T>> {
        match read {
            Err(error @ (ArchiveError::Corrupt { .. } | ArchiveError::Unreadable { .. })) => {
                self.add(location, error);
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    fn add(&mut self, location: Location, error: ArchiveError) {
        if self.0.iter().all(|(known, _)| *known != location) {
            self.0.push((location, error));
        }
    }
}

impl Archive {
    /// Downloads the snapshots and segments of all timelines, and checks that they are intact and
    /// that none is missing. Returns the verified [contents](Self::contents). The archive may be in
    /// use, and is not modified.
    ///
    /// A gap that the writer has recorded is not an error. Only a [replay](Self::replay) proves
    /// that a state machine accepts the data.
    ///
    /// # Errors
    /// Returns [`ArchiveError::Verification`] if objects are missing or corrupt. Also fails if a
    /// request to the store fails, the key is wrong, or the archive contains no snapshot.
    pub fn verify(&self) -> Result<Contents> {
        let mut problems = Vec::new();
        for timeline in self.bucket.timelines()? {
            let findings = self.bucket.verify_timeline(&timeline)?;
            problems.extend(findings.0.into_iter().map(|(_, error)| error));
        }
        if !problems.is_empty() {
            return Err(ArchiveError::Verification(problems));
        }
        let contents = self.contents()?;
        if contents.0.iter().all(|timeline| timeline.snapshots == 0) {
            return Err(ArchiveError::Empty(self.bucket.url.to_string()));
        }
        Ok(contents)
    }
}

impl Bucket {
    fn verify_timeline(&self, timeline: &Timeline) -> Result<Findings> {
        let id = timeline.id;
        let mut findings = Findings::default();
        findings.check(Location::Record, self.read::<Timeline>(&timeline.path()))?;
        for name in self.snapshots(id)? {
            findings.check(Location::Snapshot(name), self.verify_snapshot(id, name))?;
        }
        self.verify_log(id, &mut findings)?;
        let newest = self
            .chain_end(id)?
            .map_or(SegmentName::BEGIN, |end| end.name);
        self.find_missing(id, newest, &mut findings)?;
        Ok(findings)
    }

    /// Downloads a snapshot to check that it is intact, and returns its manifest.
    pub fn verify_snapshot(&self, timeline: TimelineId, name: SnapshotName) -> Result<Manifest> {
        let manifest: Manifest = self.read(&name.path(timeline))?;
        for part in manifest.part_names(timeline) {
            self.get(&part)?;
        }
        Ok(manifest)
    }

    fn verify_log(&self, timeline: TimelineId, findings: &mut Findings) -> Result<()> {
        let mut fetcher = Fetcher::new(self, timeline, without_duplicates(self.log(timeline)?));
        let mut previous: Option<ChainEnd> = None;
        while let Some((object, segment)) = fetcher.next()? {
            let segment = findings.check_segment(object, segment)?;
            if let (Some(previous), Some(segment)) = (&previous, &segment)
                && previous.next().number == object.first.number
                && !segment.follows(object.first, previous)
            {
                let what = "does not continue the previous segment";
                let error = ArchiveError::corrupt(&object.path(timeline), what);
                findings.add(Location::Segments(object.last), error);
            }
            previous = segment.map(|segment| segment.end);
        }
        Ok(())
    }

    /// Finds missing snapshot parts, and missing segments up to `newest`. This check is cheap,
    /// because it downloads only the manifests and the segments that precede a gap.
    pub fn find_missing(
        &self,
        timeline: TimelineId,
        newest: SegmentName,
        findings: &mut Findings,
    ) -> Result<()> {
        let snapshots = self.snapshots(timeline)?;
        self.find_missing_parts(timeline, &snapshots, findings)?;
        if let (Some(first), Some(last)) = (snapshots.first(), snapshots.last()) {
            // An inherited snapshot is written before its first segment.
            let last = newest
                .number
                .max(last.segment.saturating_sub(last.is_inherited.into()));
            self.find_missing_segments(timeline, first.segment, last, findings)?;
        }
        // Manifests are deleted first, so those that remain determine what is still needed.
        let remaining = self.snapshots(timeline)?;
        findings.0.retain(|(location, _)| match location {
            Location::Record => true,
            Location::Snapshot(name) => remaining.contains(name),
            Location::Segments(last) => remaining.iter().any(|name| name.segment <= *last),
        });
        Ok(())
    }

    fn find_missing_parts(
        &self,
        timeline: TimelineId,
        snapshots: &[SnapshotName],
        findings: &mut Findings,
    ) -> Result<()> {
        let parts = self.list(&timeline.parts())?.into_iter();
        let parts: HashSet<String> = parts.map(|part| part.location.into()).collect();
        for snapshot in snapshots {
            let location = Location::Snapshot(*snapshot);
            let manifest = self.read::<Manifest>(&snapshot.path(timeline));
            if let Some(manifest) = findings.check(location, manifest)?
                && let Some(part) = manifest
                    .part_names(timeline)
                    .find(|name| !parts.contains(name))
            {
                findings.add(location, ArchiveError::corrupt(&part, MISSING));
            }
        }
        Ok(())
    }

    fn find_missing_segments(
        &self,
        timeline: TimelineId,
        mut expected: u64,
        newest: u64,
        findings: &mut Findings,
    ) -> Result<()> {
        let mut report = |first, last| {
            let error = ArchiveError::MissingSegments {
                timeline,
                first,
                last,
            };
            findings.add(Location::Segments(last), error);
        };
        for run in runs(self.log(timeline)?) {
            let first = run[0].first.number;
            let end = run[run.len() - 1];
            if expected < first {
                report(expected, first - 1);
            }
            // A listing may omit some of the segments that are written concurrently.
            if end.last >= newest {
                return Ok(());
            }
            // One segment number is skipped after a gap marker.
            let skipped = u64::from(self.is_gap_marker(timeline, end)?);
            expected = expected.max(end.last.saturating_add(1 + skipped));
        }
        if expected <= newest {
            report(expected, newest);
        }
        Ok(())
    }

    fn is_gap_marker(&self, timeline: TimelineId, object: LogObject) -> Result<bool> {
        // A gap marker is merged on its own, which may have happened since the listing.
        let merged = LogObject {
            is_merged: true,
            ..object
        };
        for copy in [object, merged] {
            match self.end_of(timeline, copy) {
                Err(ArchiveError::Corrupt { .. }) => {}
                end => return Ok(end?.is_gap()),
            }
        }
        Ok(false)
    }
}
