//! Segments. The log of a timeline is a chain of segments, each with about half a second of
//! entries. A merged segment has the entries of several segments, and the last one's [`ChainEnd`].
//!
//! Unless noted otherwise, times are cluster times, in nanoseconds since the Unix epoch.

use bytes::Bytes;
use littleraft::raw::{Entry, LogId};
use minicbor::{Decode, Encode};

use crate::clock::ClockSample;
use crate::names::SegmentName;
use crate::timeline::Timeline;

#[derive(Clone, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<Bytes>")]
pub(crate) struct Segment {
    #[n(0)]
    pub end: ChainEnd,
    #[n(1)]
    pub entries: Vec<Entry>,
}

/// The state of the chain after a segment, from which the next writer resumes.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct ChainEnd {
    /// The name of this segment.
    #[n(0)]
    pub name: SegmentName,
    /// The number of the first segment since the last gap. If it is higher than this segment's own
    /// number, this segment only marks a gap.
    #[n(1)]
    pub first_since_gap: u64,
    /// Every command that was acknowledged between the last gap and this time is contained in the
    /// segments.
    #[n(2)]
    pub complete_until: u64,
    /// A writer compares the last entry with its own log to determine whether this timeline belongs
    /// to its cluster.
    #[n(3)]
    pub last: LastEntry,
    /// The ids of the members' data directories, which distinguish clusters that were started with
    /// the same settings.
    #[n(4)]
    pub directory_ids: Vec<u64>,
    /// The state machine's revision, read at or shortly after the last entry.
    #[n(5)]
    pub revision: u64,
    /// The writer's retention period.
    #[n(6)]
    pub retention_nanos: u64,
    /// The interval at which the writer adds a segment while the cluster is idle.
    #[n(7)]
    pub idle_interval_nanos: u64,
    /// The writer's latest reading of both clocks.
    #[n(8)]
    pub clock: ClockSample,
    /// A copy of the timeline's record, so that the timeline remains usable if the original record
    /// is lost.
    #[n(9)]
    pub timeline: Timeline,
}

/// The position and time of the last entry in a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct LastEntry {
    #[n(0)]
    pub position: LogId,
    /// The entry's cluster time, or 0 if it is unknown.
    #[n(1)]
    pub time: u64,
}

impl LastEntry {
    pub fn new(position: LogId, time: u64) -> Self {
        Self { position, time }
    }

    /// Describes an entry that is not in the log, and whose time is therefore unknown.
    pub fn without_time(position: LogId) -> Self {
        Self::new(position, 0)
    }

    pub fn from_entry(entry: &Entry) -> Self {
        Self::new(entry.position, entry.time)
    }
}

impl Segment {
    /// Returns whether this segment, which starts at `first`, directly follows `previous`.
    pub fn follows(&self, first: SegmentName, previous: &ChainEnd) -> bool {
        let index = previous.last.position.index.saturating_add(1);
        let entry = self.entries.first();
        first == previous.next() && entry.is_none_or(|entry| entry.position.index == index)
    }

    /// Returns whether this merged segment makes `other` redundant.
    pub fn includes(&self, other: &Self) -> bool {
        let first = other
            .entries
            .first()
            .map_or(0, |entry| entry.position.index);
        let start = self
            .entries
            .partition_point(|entry| entry.position.index < first);
        other.end.complete_until <= self.end.complete_until
            && self.entries[start..].starts_with(&other.entries)
    }
}

impl ChainEnd {
    pub fn is_gap(&self) -> bool {
        self.first_since_gap > self.name.number
    }

    /// Returns the name of the next segment. A segment number is skipped after a gap, so that both
    /// gaps and lost segments can be detected from the names alone.
    pub fn next(&self) -> SegmentName {
        SegmentName {
            number: self.first_since_gap.max(self.name.number + 1),
            from: self.complete_until,
        }
    }

    /// Returns the latest time that can be restored from the segments up to this one.
    pub fn restorable_until(&self) -> u64 {
        if self.is_gap() {
            self.name.from
        } else {
            self.complete_until
        }
    }
}
