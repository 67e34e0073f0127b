//! The store in memory: the index of all keys, and the newest records until they are on disk.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use little_raft::raw::{LibraryState, Position};

use super::disk::{Disk, DiskView};
use super::error::StoreError;
use super::index::{Index, KeyRange, Version};
use super::leases::Leases;
use super::point::{NEVER_COMPACTED, Point};
use super::record::{Record, Revision};
use super::registry::{Attributes, Registry};
use crate::command::Auth;

/// The state that commands change and reads use.
///
/// Invariant: `recent` holds exactly the records that are in the index and not yet in the file, in order.
#[derive(Debug)]
pub struct State {
    pub index: Index,
    pub recent: VecDeque<(Revision, Record)>,
    /// The bytes of `recent`.
    pub recent_bytes: usize,
    /// The newest applied revision. Within a batch it is ahead of `committed`.
    pub revision: i64,
    pub compacted: i64,
    pub history: u32,
    /// The members' attributes.
    pub members: Arc<Attributes>,
    /// The users, the roles and their rights.
    pub auth: Arc<Auth>,
    /// The leases. They know only the keys of finished commands.
    pub leases: Leases,
    /// The bytes of all records that aren't compacted away. The quota limits them.
    pub bytes: u64,
    /// The position that reads see.
    pub committed: Point,
    /// The position that survives a crash.
    pub durable: Point,
    /// The revision of the newest compaction that is finished in the file.
    pub cleaned: i64,
}

impl State {
    /// Reads the index from the file.
    pub fn load(disk: &Disk) -> Result<Self, StoreError> {
        let mut state = Self::at(disk.point()?);
        let view = disk.view()?;
        let mut records = view.records()?;
        for record in &mut records {
            let (revision, record) = record?;
            if revision.main > state.revision {
                let text = format!(
                    "it holds revision {revision}, but ends at {}",
                    state.revision
                );
                return Err(disk.health().damaged(text));
            }
            state.insert(revision, &record);
        }
        disk.check(records.seen())?;
        Ok(state)
    }

    /// Creates a state without keys at `point`.
    pub fn at(point: Point) -> Self {
        Self {
            index: Index::default(),
            recent: VecDeque::new(),
            recent_bytes: 0,
            revision: point.revision,
            compacted: point.compacted,
            history: point.history,
            members: point.registry.members.clone(),
            auth: point.registry.auth.clone(),
            leases: Leases::new(point.registry.leases.clone()),
            bytes: 0,
            committed: point.clone(),
            durable: point,
            cleaned: NEVER_COMPACTED,
        }
    }

    /// Adds a record that is in the file.
    pub fn insert(&mut self, revision: Revision, record: &Record) {
        self.leases.note(record);
        self.add(revision, record);
    }

    fn add(&mut self, revision: Revision, record: &Record) {
        self.index.push(&record.key, Version::of(revision, record));
        self.bytes += record.bytes() as u64;
    }

    /// Adds a new record.
    pub fn write(&mut self, revision: Revision, record: Record) {
        self.add(revision, &record);
        self.recent_bytes += record.bytes();
        self.recent.push_back((revision, record));
    }

    /// Deletes all keys of a range. The first deletion has the revision `first`, and the others follow it. Returns their
    /// number.
    pub fn delete(&mut self, range: KeyRange<'_>, first: Revision) -> u32 {
        let mut next = first;
        self.index.delete(range, |key| {
            let record = Record::tombstone(Bytes::copy_from_slice(key));
            let version = Version::of(next, &record);
            self.bytes += record.bytes() as u64;
            self.recent_bytes += record.bytes();
            self.recent.push_back((next, record));
            next.sub += 1;
            version
        });
        next.sub - first.sub
    }

    /// Undoes all writes at or after `revision`.
    pub fn undo(&mut self, revision: Revision) {
        while self
            .recent
            .back()
            .is_some_and(|(written, _)| *written >= revision)
        {
            let (written, record) = self.recent.pop_back().expect("just looked at");
            self.index.pop(&record.key, written);
            self.recent_bytes -= record.bytes();
            self.bytes -= record.bytes() as u64;
        }
    }

    /// Returns the record of a revision in the index, unless the record is in the file.
    pub fn recent(&self, revision: Revision) -> Option<&Record> {
        // Nearly every record of a large range is in the file.
        let (first, _) = self.recent.front()?;
        if revision < *first {
            return None;
        }
        let at = self
            .recent
            .binary_search_by_key(&revision, |(written, _)| *written)
            .ok()?;
        Some(&self.recent[at].1)
    }

    /// Returns the record of a revision in the index.
    pub fn record(&self, revision: Revision, view: &DiskView) -> Result<Record, StoreError> {
        match self.recent(revision) {
            Some(record) => Ok(record.clone()),
            None => view.record(revision),
        }
    }

    /// Returns the applied position at the end of a batch.
    pub fn point(&self, position: Position, library: &LibraryState) -> Point {
        Point {
            position,
            library: library.clone(),
            revision: self.revision,
            compacted: self.compacted,
            history: self.history,
            registry: self.registry(),
        }
    }

    /// Gives a restored state its place in the log. Returns the point that its file must have.
    pub fn place_at(&mut self, position: Position, library: &LibraryState) -> &Point {
        self.committed = self.point(position, library);
        self.durable = self.committed.clone();
        &self.durable
    }

    /// Returns what the store keeps beside its keys.
    pub fn registry(&self) -> Registry {
        Registry {
            members: self.members.clone(),
            auth: self.auth.clone(),
            leases: self.leases.all().clone(),
        }
    }

    /// Returns whether the file is free of all records that a durable compaction made obsolete.
    pub fn is_clean(&self) -> bool {
        self.cleaned == self.durable.compacted
    }

    /// Drops versions that the durable compaction made obsolete from the index, up to about `count_max`. Returns the revision of
    /// the newest compaction of which none is left.
    pub fn clean_some(&mut self, count_max: usize, dropped: &mut Vec<Revision>) -> i64 {
        let bytes = &mut self.bytes;
        let compacted = self.durable.compacted;
        self.index.compact(compacted, count_max, |version| {
            *bytes -= u64::from(version.bytes);
            dropped.push(version.revision());
        })
    }

    /// Notes that the compaction at `revision` is finished in the file.
    pub fn cleaned(&mut self, revision: i64) {
        self.cleaned = revision;
    }

    /// Drops the records that are in the file now from memory. Does nothing if a snapshot has replaced them meanwhile.
    pub fn flushed(&mut self, point: Point) {
        if point.position < self.durable.position {
            return;
        }
        while self
            .recent
            .front()
            .is_some_and(|(written, _)| written.main <= point.revision)
        {
            let (_, record) = self.recent.pop_front().expect("just looked at");
            self.recent_bytes -= record.bytes();
        }
        self.durable = point;
    }
}
