//! Object names. They contain a human-readable date, and everything that a reader needs to select
//! objects.

use std::fmt;
use std::str::FromStr;

use chrono::NaiveDateTime;
use littleraft_core::Codec;
use minicbor::{Decode, Encode};
use ring::digest::{SHA256, digest};

use crate::clock::ClockSample;
use crate::time::calendar;

/// The directory that contains one record per timeline.
pub(crate) const TIMELINES_DIR: &str = "histories";
const INHERITED: &str = "_inherited";
const TIME_FORMAT: &str = "%FT%H%M%S%.9fZ";

/// The id of a timeline. A timeline contains everything that one cluster has archived. The id is
/// random, and is displayed as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct TimelineId(pub u64);

/// The name of a segment. Each name is derived from the previous segment, so two competing writers
/// choose the same name, and only one of them can create the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct SegmentName {
    #[n(0)]
    pub number: u64,
    /// The time at which the previous segment ends.
    #[n(1)]
    pub from: u64,
}

/// The name of an object that holds one original segment, or consecutive segments of one hour that
/// have been merged. Objects are ordered by their last segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogObject {
    /// The number of the last segment.
    pub last: u64,
    pub is_merged: bool,
    pub first: SegmentName,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct SnapshotName {
    /// The earliest time that can be restored from the snapshot.
    #[n(0)]
    pub time: u64,
    /// The number of the first segment to replay.
    #[n(1)]
    pub segment: u64,
    /// The state machine's revision at that time.
    #[n(2)]
    pub revision: u64,
    /// Whether the snapshot has no parts, and stands for the state that the timeline was restored
    /// from. That state is replayed from the source timeline.
    #[n(3)]
    pub is_inherited: bool,
}

impl TimelineId {
    /// Returns an id that all members compute from the same `inputs`.
    pub(crate) fn derive(inputs: &[u64]) -> Self {
        let mut id = [0; 8];
        id.copy_from_slice(&digest(&SHA256, &inputs.to_vec().to_bytes()).as_ref()[..8]);
        Self(u64::from_le_bytes(id))
    }

    pub(crate) fn log(self) -> String {
        format!("{self}/log")
    }

    pub(crate) fn merged(self) -> String {
        format!("{self}/merged")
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

    /// Returns the directory for the parts of the snapshot whose upload started at `started_at`.
    pub(crate) fn parts_of(self, started_at: u64) -> String {
        format!(
            "{}/{}",
            self.parts(),
            calendar(started_at).format(TIME_FORMAT)
        )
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

    /// Returns the day and hour in which the segment starts, as a relative path.
    pub fn hour(self) -> String {
        calendar(self.from).format("%F/%H").to_string()
    }

    /// Returns the directory for the segment's hour.
    pub fn dir(self, timeline: TimelineId) -> String {
        format!("{}/{}", timeline.log(), self.hour())
    }

    pub fn path(self, timeline: TimelineId) -> String {
        if self == Self::BEGIN {
            return format!("{}/begin", timeline.log());
        }
        let from = calendar(self.from).format(TIME_FORMAT);
        format!("{}/{from}_{}", self.dir(timeline), self.number)
    }

    pub fn parse(file: &str) -> Option<Self> {
        let (from, number) = file.split_once('_')?;
        let from = parse_time(from)?;
        let number = number.parse().ok()?;
        Some(Self { number, from })
    }
}

impl LogObject {
    pub fn path(self, timeline: TimelineId) -> String {
        let Self { first, last, .. } = self;
        if !self.is_merged {
            return first.path(timeline);
        }
        let dir = timeline.merged();
        let from = calendar(first.from).format(TIME_FORMAT);
        format!("{dir}/{}/{from}_{}_{last}", first.hour(), first.number)
    }

    pub fn parse_original(file: &str) -> Option<Self> {
        SegmentName::parse(file).map(Self::from)
    }

    pub fn parse_merged(file: &str) -> Option<Self> {
        let (first, last) = file.rsplit_once('_')?;
        let first = SegmentName::parse(first)?;
        let last = last.parse().ok()?;
        (first.number <= last).then_some(Self {
            last,
            is_merged: true,
            first,
        })
    }

    pub fn contains(self, segment: SegmentName) -> bool {
        self.first == segment || (self.first.number < segment.number && segment.number <= self.last)
    }
}

impl From<SegmentName> for LogObject {
    fn from(first: SegmentName) -> Self {
        Self {
            last: first.number,
            is_merged: false,
            first,
        }
    }
}

impl SnapshotName {
    pub fn path(self, timeline: TimelineId) -> String {
        let dir = timeline.snapshots();
        let time = calendar(self.time).format(TIME_FORMAT);
        let suffix = if self.is_inherited { INHERITED } else { "" };
        format!("{dir}/{time}_{}_{}{suffix}", self.segment, self.revision)
    }

    pub fn parse(file: &str) -> Option<Self> {
        let inherited = file.strip_suffix(INHERITED);
        let mut fields = inherited.unwrap_or(file).splitn(3, '_');
        Some(Self {
            time: parse_time(fields.next()?)?,
            segment: fields.next()?.parse().ok()?,
            revision: fields.next()?.parse().ok()?,
            is_inherited: inherited.is_some(),
        })
    }
}

impl ClockSample {
    pub fn path(self, timeline: TimelineId) -> String {
        let [cluster, wall] =
            [self.cluster, self.wall].map(|nanos| calendar(nanos).format(TIME_FORMAT));
        format!("{}/{cluster}_{wall}", timeline.clock())
    }

    pub fn parse(file: &str) -> Option<Self> {
        let (cluster, wall) = file.split_once('_')?;
        let cluster = parse_time(cluster)?;
        let wall = parse_time(wall)?;
        Some(Self { cluster, wall })
    }
}

fn parse_time(text: &str) -> Option<u64> {
    let time = NaiveDateTime::parse_from_str(text, TIME_FORMAT).ok()?;
    time.and_utc().timestamp_nanos_opt()?.try_into().ok()
}
