//! The log of a history is a chain of segments. Each has the entries of about half a second.

use little_raft::raw::Position;
use little_raft::storage::Entry;
use little_raft_core::codec_struct;

use crate::clock::Sample;
use crate::history::History;
use crate::names::SegmentName;

#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub end: End,
    pub entries: Vec<Entry>,
}

/// The state of a chain after one of its segments. The next writer goes on from it.
#[derive(Clone, Debug)]
pub(crate) struct End {
    /// The name of this segment.
    pub name: SegmentName,
    /// The number of the first segment since the last gap. If that is a later one, this segment only marks a gap.
    pub run: u64,
    /// The run has every command that was acknowledged before this time.
    pub until: u64,
    /// The position and the time of the last entry. A writer knows its own group's history by them.
    pub last: (Position, u64),
    /// The ids of the members' data directories. They tell two groups apart that were started with the same settings.
    pub directories: Vec<u64>,
    /// The state machine's revision after the last entry, or a little later.
    pub revision: u64,
    /// For how many nanoseconds the writer wants moments to be kept.
    pub retention: u64,
    /// The nanoseconds after which the writer adds a segment even if the cluster is idle.
    pub idle_interval: u64,
    /// The writer's latest reading of both clocks.
    pub clock: Sample,
    /// A copy of the history's record, so that the history outlives that object.
    pub history: History,
}

codec_struct! {
    Segment { end, entries }
    End { name, run, until, last, directories, revision, retention, idle_interval, clock, history }
}

impl End {
    pub fn is_gap(&self) -> bool {
        self.run > self.name.number
    }

    /// The name of the next segment. One number is left out after a gap. So the names alone show gaps and lost segments alike.
    pub fn next(&self) -> SegmentName {
        SegmentName {
            number: self.run.max(self.name.number + 1),
            from: self.until,
        }
    }

    /// The last moment that can be restored from the segments up to this one.
    pub fn restorable_until(&self) -> u64 {
        match self.is_gap() {
            true => self.name.from,
            false => self.until,
        }
    }
}
