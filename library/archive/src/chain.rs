//! Reads the segments of a timeline in order, even while they are being merged.

use std::collections::VecDeque;

use crate::bucket::{Bucket, decode};
use crate::catalog::without_duplicates;
use crate::error::{ArchiveError, Result};
use crate::names::{LogObject, SegmentName, TimelineId};
use crate::segment::Segment;

/// The number of segments that are fetched concurrently.
const FETCH_BATCH_MAX: usize = 32;

/// Downloads a list of objects in batches.
pub(crate) struct Fetcher<'a> {
    bucket: &'a Bucket,
    timeline: TimelineId,
    pending: VecDeque<LogObject>,
    fetched: VecDeque<(LogObject, Result<Segment>)>,
}

impl<'a> Fetcher<'a> {
    pub fn new(bucket: &'a Bucket, timeline: TimelineId, objects: Vec<LogObject>) -> Self {
        Self {
            bucket,
            timeline,
            pending: objects.into(),
            fetched: VecDeque::new(),
        }
    }

    /// Returns the next object. The inner error means that only this object is unusable.
    pub fn next(&mut self) -> Result<Option<(LogObject, Result<Segment>)>> {
        if self.fetched.is_empty() && !self.pending.is_empty() {
            // Merged segments are large, so they are fetched one at a time.
            let small = self.pending.iter().take_while(|object| !object.is_merged);
            let count = small.take(FETCH_BATCH_MAX).count().max(1);
            let batch: Vec<LogObject> = self.pending.drain(..count).collect();
            let paths: Vec<String> = batch
                .iter()
                .map(|object| object.path(self.timeline))
                .collect();
            let contents = paths.iter().zip(self.bucket.get_all(&paths)?);
            let segments = contents.map(|(path, content)| decode(path, content?));
            self.fetched = batch.into_iter().zip(segments).collect();
        }
        Ok(self.fetched.pop_front())
    }
}

/// The segments of a timeline in order, up to the first gap. A merged segment may start with
/// entries that precede the expected segment.
pub(crate) struct Chain<'a> {
    pub expected: SegmentName,
    /// The hour whose objects `fetcher` returns.
    hour: Option<String>,
    fetcher: Fetcher<'a>,
}

impl<'a> Chain<'a> {
    pub fn new(bucket: &'a Bucket, timeline: TimelineId, first: SegmentName) -> Self {
        Self {
            expected: first,
            hour: None,
            fetcher: Fetcher::new(bucket, timeline, Vec::new()),
        }
    }

    pub fn next(&mut self) -> Result<Option<Segment>> {
        if self.hour != Some(self.expected.hour()) {
            self.list_hour(&[])?;
        }
        let mut unusable = Vec::new();
        let mut failure = None;
        while let Some((object, segment)) = self.fetcher.next()?
            && object.contains(self.expected)
        {
            match segment {
                // The segment may have been merged since the listing, and the originals of a
                // corrupt merged segment may still exist.
                Err(error @ ArchiveError::Corrupt { .. }) => {
                    failure = Some(error);
                    unusable.push(object);
                    self.list_hour(&unusable)?;
                }
                Err(error) => return Err(error),
                Ok(segment) if segment.end.is_gap() => return Ok(None),
                Ok(segment) => {
                    self.expected = segment.end.next();
                    return Ok(Some(segment));
                }
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Restarts the fetcher with the objects of the expected segment's hour, except `unusable`.
    fn list_hour(&mut self, unusable: &[LogObject]) -> Result<()> {
        let bucket = self.fetcher.bucket;
        let timeline = self.fetcher.timeline;
        let hour = self.hour.insert(self.expected.hour());
        let mut objects = bucket.log_of_hour(timeline, hour)?;
        objects.retain(|object| object.last >= self.expected.number && !unusable.contains(object));
        self.fetcher = Fetcher::new(bucket, timeline, without_duplicates(objects));
        Ok(())
    }
}
