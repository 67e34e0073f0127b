//! Writes a timeline in simulated time, so that tests can cover days.

use std::hash::{DefaultHasher, Hash, Hasher};

use littleraft::raw::LogId;
use littleraft_core::{Entry, EntryKind};

use super::store::Fault;
use super::*;
use crate::clock::ClockSample;
use crate::error::Result;
use crate::names::{SegmentName, SnapshotName, TimelineId};
use crate::segment::{ChainEnd, LastEntry, Segment};
use crate::snapshot::{Manifest, Parts};
use crate::timeline::Timeline;
use crate::verify::Findings;
use crate::write::merge::merge;
use crate::write::prune::prune;

pub const SECOND: u64 = 1_000_000_000;
pub const MINUTE: u64 = 60 * SECOND;
pub const HOUR: u64 = 60 * MINUTE;
pub const DAY: u64 = 24 * HOUR;
/// A midnight in the past.
pub const START: u64 = 19_000 * DAY;
const WRITES_PER_SEGMENT: u64 = 5;

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A state machine whose state is a hash of all commands, in order.
pub struct Digest(pub u64);

impl RawStateMachine for Digest {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = ();
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, _: &Context) -> io::Result<()> {
        self.0 = hash((self.0, command));
        Ok(())
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.to_le_bytes().into())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        snapshot.read_exact(&mut bytes)?;
        self.0 = u64::from_le_bytes(bytes);
        Ok(())
    }
}

pub struct Simulated {
    pub store: Arc<FaultyStore>,
    pub archive: Archive,
    pub id: TimelineId,
    pub end: ChainEnd,
    segment_interval: u64,
    /// The time of each write, and the state after it.
    states: Vec<(u64, u64)>,
}

impl Simulated {
    /// Creates a timeline that has a snapshot at [`START`].
    pub fn new(segment_interval: u64) -> Self {
        let (store, archive) = new_archive();
        let timeline = Timeline::after(&[]).unwrap();
        archive.bucket.create(&timeline.path(), &timeline).unwrap();
        let end = ChainEnd {
            name: SegmentName::BEGIN,
            first_since_gap: 2,
            complete_until: START,
            last: LastEntry::new(LogId::new(1, 1), START),
            directory_ids: vec![1, 2, 3],
            revision: 0,
            retention_nanos: 14 * DAY,
            idle_interval_nanos: 10 * SECOND,
            clock: ClockSample::in_sync(START),
            timeline,
        };
        let id = end.timeline.id;
        let states = vec![(START, 0)];
        let simulated = Self {
            store,
            archive,
            id,
            end,
            segment_interval,
            states,
        };
        simulated.append(Vec::new());
        simulated.snapshot();
        simulated
    }

    /// Writes segments, and a snapshot at the start of each hour.
    pub fn run(&mut self, duration: u64) {
        for _ in 0..duration / self.segment_interval {
            if self.end.complete_until.is_multiple_of(HOUR) && !self.end.is_gap() {
                self.snapshot();
            }
            self.end.name = self.end.next();
            let entries = (0..WRITES_PER_SEGMENT).map(|_| self.write()).collect();
            self.append(entries);
        }
    }

    /// Writes one empty segment that covers `duration`, as after a downtime.
    pub fn skip(&mut self, duration: u64) {
        self.end.name = self.end.next();
        self.end.complete_until += duration;
        self.append(Vec::new());
    }

    /// Loses the writes of one segment, records a gap, and resumes with a snapshot.
    pub fn gap(&mut self) {
        self.end.name = self.end.next();
        self.end.first_since_gap = self.end.name.number + 2;
        for _ in 0..WRITES_PER_SEGMENT {
            self.write();
        }
        self.append(Vec::new());
        self.snapshot();
    }

    fn write(&mut self) -> Entry {
        let time = self.end.complete_until + self.segment_interval / WRITES_PER_SEGMENT;
        let position = LogId::new(self.end.last.position.index + 1, 1);
        let payload = Bytes::from(time.to_string());
        self.states
            .push((time, hash((self.state_at(time), &payload))));
        self.end.complete_until = time;
        self.end.last = LastEntry::new(position, time);
        let checksum = crc32c::crc32c(&payload);
        Entry {
            position,
            proposal: 0,
            kind: EntryKind::Command,
            time,
            checksum,
            payload,
        }
    }

    fn append(&self, entries: Vec<Entry>) {
        let segment = Segment {
            end: self.end.clone(),
            entries,
        };
        assert!(
            self.archive
                .bucket
                .append(&segment, || self.end.complete_until)
                .unwrap()
        );
    }

    fn snapshot(&self) {
        let bucket = &self.archive.bucket;
        let time = self.end.complete_until;
        let first = self.end.next();
        let state = self.state_at(time);
        let replica = alone()
            .disk(MemoryDisk::new())
            .start(move || Digest(state))
            .unwrap();
        let snapshot = replica.export_snapshot().wait().unwrap();
        replica.stop().wait().unwrap();
        let parts = Parts::new(bucket.clone(), self.id, time)
            .upload(snapshot)
            .unwrap();
        let manifest = Manifest {
            position: self.end.last.position,
            first_segment: first,
            started_at: time,
            parts,
        };
        let name = SnapshotName {
            time,
            segment: first.number,
            revision: 0,
            is_inherited: false,
        };
        bucket.create(&name.path(self.id), &manifest).unwrap();
    }

    pub fn state_at(&self, time: u64) -> u64 {
        self.states[self.states.partition_point(|(at, _)| *at <= time) - 1].1
    }

    pub fn merge(&self) -> Result<Findings> {
        let mut findings = Findings::default();
        merge(&self.archive.bucket, self.id, self.end.name, &mut findings).map(|()| findings)
    }

    pub fn prune(&self, retention: u64) -> Result<()> {
        let newest = self.archive.bucket.snapshots(self.id)?.pop().unwrap();
        prune(&self.archive.bucket, &self.end.timeline, newest, retention)
    }

    #[track_caller]
    pub fn assert_restores(&self, time: u64) {
        let target = RecoveryTarget::At(system_time(time));
        let past = self.archive.replay(|| Ok(Digest(0)), target).unwrap();
        assert_eq!(past.machine().0, self.state_at(time), "at {time}");
    }

    /// Returns the sorted names of the objects that contain `pattern`.
    pub fn objects(&self, pattern: &str) -> Vec<String> {
        objects_with(&self.archive, pattern)
    }

    /// Returns the times of the snapshots, in hours since [`START`].
    pub fn snapshot_hours(&self) -> Vec<u64> {
        let snapshots = self.archive.bucket.snapshots(self.id).unwrap();
        snapshots
            .iter()
            .map(|name| (name.time - START) / HOUR)
            .collect()
    }

    pub fn corrupt(&self, name: &str) {
        self.store.fail(Fault::CorruptWrites);
        self.archive.bucket.put(name, &[]).unwrap();
        self.store.clear_fault();
    }
}
