//! Merges old segments into larger objects.
//!
//! A segment is deleted only after a merged segment has been read back from the store and found to
//! contain it. Merging never deletes or overwrites a merged segment, so it can be interrupted at
//! any point, and a former leader can run it concurrently with the current one.

use littleraft::raw::Entry;

use crate::bucket::{Bucket, MergePolicy};
use crate::chain::Fetcher;
use crate::error::Result;
use crate::names::{LogObject, SegmentName, TimelineId};
use crate::segment::Segment;
use crate::verify::Findings;

/// The size of the entries at which a merged segment is complete.
const MERGED_BYTES: usize = 16 << 20;

/// Merges the segments that are old enough, given the `newest` one. Corrupt objects are left in
/// place and added to `findings`.
pub(crate) fn merge(
    bucket: &Bucket,
    timeline: TimelineId,
    newest: SegmentName,
    findings: &mut Findings,
) -> Result<()> {
    let MergePolicy { window, delay } = bucket.merge_policy;
    let first_open = newest.from.saturating_sub(delay) / window;
    let window_of = |object: &LogObject| object.first.from / window;
    let mut merger = Merger {
        bucket,
        timeline,
        findings,
    };
    for hour in bucket.hours(&timeline.log())? {
        let objects = bucket.log_of_hour(timeline, &hour)?.into_iter();
        let old = objects.filter(|object| window_of(object) < first_open);
        let (merged, mut originals): (Vec<_>, Vec<_>) = old.partition(|object| object.is_merged);
        for copy in merged {
            let leftovers = originals.extract_if(.., |object| copy.contains(object.first));
            merger.delete_leftovers(copy, leftovers.collect())?;
        }
        for objects in originals.chunk_by(|a, b| window_of(a) == window_of(b)) {
            merger.merge_window(objects)?;
        }
    }
    Ok(())
}

struct Merger<'a> {
    bucket: &'a Bucket,
    timeline: TimelineId,
    findings: &'a mut Findings,
}

impl Merger<'_> {
    fn merge_window(&mut self, objects: &[LogObject]) -> Result<()> {
        let mut fetcher = Fetcher::new(self.bucket, self.timeline, objects.to_vec());
        let mut batch = Vec::<Segment>::new();
        let mut bytes = 0;
        while let Some((object, segment)) = fetcher.next()? {
            let Some(segment) = self.findings.check_segment(object, segment)? else {
                continue;
            };
            // A gap marker stays separate, because readers stop before it.
            let continues = batch.last().is_some_and(|last| {
                !last.end.is_gap()
                    && !segment.end.is_gap()
                    && segment.follows(object.first, &last.end)
            });
            if !continues || bytes >= MERGED_BYTES {
                self.merge_batch(&batch)?;
                batch = Vec::new();
                bytes = 0;
            }
            bytes += segment.entries.iter().map(Entry::bytes).sum::<usize>();
            batch.push(segment);
        }
        self.merge_batch(&batch)
    }

    /// Replaces consecutive segments with one merged segment.
    fn merge_batch(&mut self, batch: &[Segment]) -> Result<()> {
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else {
            return Ok(());
        };
        let object = LogObject {
            first: first.end.name,
            last: last.end.name.number,
            is_merged: true,
        };
        let entries = batch.iter().flat_map(|segment| &segment.entries);
        let merged = Segment {
            end: last.end.clone(),
            entries: entries.cloned().collect(),
        };
        // If another writer has created the object, its content is compared in the same way.
        self.bucket.create(&object.path(self.timeline), &merged)?;
        let Some(copy) = self.read(object)? else {
            return Ok(());
        };
        let copied = batch.iter().filter(|segment| copy.includes(segment));
        self.bucket
            .delete(copied.map(|segment| segment.end.name.path(self.timeline)))
    }

    /// Deletes the segments that an interrupted merge or an outdated writer has left behind.
    fn delete_leftovers(&mut self, merged: LogObject, leftovers: Vec<LogObject>) -> Result<()> {
        if leftovers.is_empty() {
            return Ok(());
        }
        let Some(copy) = self.read(merged)? else {
            return Ok(());
        };
        let mut fetcher = Fetcher::new(self.bucket, self.timeline, leftovers);
        let mut copied = Vec::new();
        while let Some((object, segment)) = fetcher.next()? {
            if segment.is_ok_and(|segment| copy.includes(&segment)) {
                copied.push(object.path(self.timeline));
            }
        }
        self.bucket.delete(copied)
    }

    fn read(&mut self, object: LogObject) -> Result<Option<Segment>> {
        let segment = self.bucket.read(&object.path(self.timeline));
        self.findings.check_segment(object, segment)
    }
}
