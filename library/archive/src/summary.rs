//! The listing of an archive.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::SystemTime;

use crate::names::TimelineId;
use crate::time::Utc;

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

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|summary| summary.fmt(f))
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
        let size = self.bytes as f64 / 1e6;
        let s = if *snapshots == 1 { "" } else { "s" };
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
        for (index, span) in self.spans.iter().enumerate() {
            let end = *span.time_range.end();
            // Rounding up must not move the start of a short range past its end.
            let start = Utc::after(*span.time_range.start()).0.min(end);
            write!(f, "  from {} to {}", Utc(start), Utc(end))?;
            match (span.revisions.start(), span.revisions.end()) {
                (_, 0) => writeln!(f)?,
                (first, last) => writeln!(f, ", revisions {first} to {last}")?,
            }
            if self.ends_with_gap || index + 1 < self.spans.len() {
                writeln!(f, "  GAP: the following period was not archived")?;
            }
        }
        for &(from, to) in &self.clock_jumps {
            let from = Utc(from);
            let to = Utc(to);
            writeln!(f, "  the leader's clock jumped from {from} to {to}")?;
        }
        Ok(())
    }
}
