//! Object names. They contain a human-readable date, and everything that a reader needs to select
//! objects.

use std::fmt;
use std::str::FromStr;

use chrono::NaiveDateTime;
use little_raft_core::codec_struct;

use crate::clock::ClockSample;
use crate::time::calendar;

/// The directory that contains one record per timeline.
pub(crate) const TIMELINES_DIR: &str = "histories";
const TIME: &str = "%FT%H%M%S%.9fZ";

/// The id of a timeline. A timeline contains everything that one cluster has archived. The id is
/// random, and is displayed as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimelineId(pub u64);

/// The name of a segment. Each name is derived from the previous segment, so two competing writers
/// choose the same name, and only one of them can create the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentName {
    pub number: u64,
    /// The time at which the previous segment ends.
    pub from: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SnapshotName {
    /// The earliest time that can be restored from the snapshot.
    pub time: u64,
    /// The number of the first segment to replay.
    pub segment: u64,
    /// The state machine's revision at that time.
    pub revision: u64,
}

codec_struct! {
    TimelineId { 0 }
    SegmentName { number, from }
    SnapshotName { time, segment, revision }
}

impl TimelineId {
    pub(crate) fn log(self) -> String {
        format!("{self}/log")
    }

    pub(crate) fn snapshots(self) -> String {
        format!("{self}/snapshots")
    }

    pub(crate) fn clock(self) -> String {
        format!("{self}/clock")
    }

    pub(crate) fn parts(self) -> String {
        format!("{self}/parts")
    }

    /// Returns the directory for the parts of the snapshot whose upload started at `begun`.
    pub(crate) fn parts_of(self, begun: u64) -> String {
        format!("{}/{}", self.parts(), calendar(begun).format(TIME))
    }
}

impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for TimelineId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id = u64::from_str_radix(text, 16).map(Self);
        id.map_err(
            |_| "expected a timeline ID of 16 hexadecimal digits, as shown by `archive list`",
        )
    }
}

impl SegmentName {
    /// The first segment of a timeline, which has no predecessor and therefore no start time.
    pub const BEGIN: Self = Self { number: 0, from: 0 };

    /// Returns the directory for the segment's hour.
    pub fn dir(self, timeline: TimelineId) -> String {
        format!("{}/{}", timeline.log(), calendar(self.from).format("%F/%H"))
    }

    pub fn path(self, timeline: TimelineId) -> String {
        if self == Self::BEGIN {
            return format!("{}/begin", timeline.log());
        }
        let from = calendar(self.from).format(TIME);
        format!("{}/{from}_{}", self.dir(timeline), self.number)
    }

    pub fn parse(file: &str) -> Option<Self> {
        let (from, number) = file.split_once('_')?;
        let (from, number) = (time(from)?, number.parse().ok()?);
        Some(Self { number, from })
    }
}

impl SnapshotName {
    pub fn path(self, timeline: TimelineId) -> String {
        let (dir, time) = (timeline.snapshots(), calendar(self.time).format(TIME));
        format!("{dir}/{time}_{}_{}", self.segment, self.revision)
    }

    pub fn parse(file: &str) -> Option<Self> {
        let mut fields = file.splitn(3, '_');
        Some(Self {
            time: time(fields.next()?)?,
            segment: fields.next()?.parse().ok()?,
            revision: fields.next()?.parse().ok()?,
        })
    }
}

impl ClockSample {
    pub fn path(self, timeline: TimelineId) -> String {
        let [cluster, wall] = [self.cluster, self.wall].map(|nanos| calendar(nanos).format(TIME));
        format!("{}/{cluster}_{wall}", timeline.clock())
    }

    pub fn parse(file: &str) -> Option<Self> {
        let (cluster, wall) = file.split_once('_')?;
        let (cluster, wall) = (time(cluster)?, time(wall)?);
        Some(Self { cluster, wall })
    }
}

fn time(text: &str) -> Option<u64> {
    let time = NaiveDateTime::parse_from_str(text, TIME).ok()?;
    time.and_utc().timestamp_nanos_opt()?.try_into().ok()
}
