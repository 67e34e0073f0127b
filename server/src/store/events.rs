//! Reads the store's history as watch events.

use bytes::Bytes;
use littleraft_api::mvccpb::Event;
use tokio::sync::watch;

use super::Reader;
use super::disk::DiskView;
use super::error::{Rejection, StoreError};
use super::index::{KeyRange, Version};
use super::range::SelectedVersion;
use super::record::{Record, Revision};
use super::state::State;

/// The maximum size of a batch of events, including previous values. Only a batch with a single
/// revision may be larger.
const BATCH_BYTES: usize = 32 << 10;
/// The maximum number of records scanned per batch, whether or not they match.
const BATCH_RECORDS: usize = 10_000;

/// The maximum number of keys and versions looked up in the index per batch.
const LOOKUP_MAX: i64 = 1000;
/// The maximum number of keys and versions that are read inline, without moving to a blocking
/// thread.
const SHORT_MAX: i64 = 100;

/// The filter that selects a watch's events.
#[derive(Clone, Debug)]
pub struct EventFilter {
    /// The first key.
    pub key: Bytes,
    /// The end of the range, in etcd's notation.
    pub range_end: Bytes,
    /// Whether to include puts.
    pub puts: bool,
    /// Whether to include deletions.
    pub deletions: bool,
    /// Whether events include the key's previous value.
    pub prev_kv: bool,
}

impl EventFilter {
    /// Returns a filter that matches every event.
    pub fn all() -> Self {
        let zero = Bytes::from_static(&[0]);
        Self { range_end: zero.clone(), ..Self::key(zero) }
    }

    /// Returns a filter that matches every event of one key.
    pub fn key(key: Bytes) -> Self {
        Self { key, range_end: Bytes::new(), puts: true, deletions: true, prev_kv: false }
    }

    fn range(&self) -> KeyRange<'_> {
        KeyRange { key: &self.key, end: &self.range_end }
    }

    fn matches(&self, record: &Record) -> bool {
        let is_kind = if record.is_tombstone() { self.deletions } else { self.puts };
        is_kind && self.range().contains(&record.key)
    }
}

/// The matching events from a range of revisions, oldest first. A revision is never split across
/// batches.
#[derive(Debug, Default)]
pub struct Events {
    /// The events.
    pub events: Vec<Event>,
    /// The last revision scanned. If no revision was scanned, this is one less than the requested
    /// start revision.
    pub up_to: i64,
    /// The size of the next revision if it was omitted for exceeding the batch size, otherwise 0.
    pub omitted_bytes: usize,
}

/// A record that matches a filter.
struct MatchedRecord {
    revision: Revision,
    record: Record,
    /// The key's previous version, if requested and not compacted.
    previous: Option<SelectedVersion>,
}

impl MatchedRecord {
    fn bytes(&self) -> usize {
        self.record.bytes() + self.previous.as_ref().map_or(0, SelectedVersion::bytes)
    }

    /// Converts the record to an event, reading the previous value from `view`.
    fn into_event(self, view: Option<&DiskView>) -> Result<Event, StoreError> {
        let previous = self.previous.zip(view);
        let prev_kv = previous.map(|(found, view)| found.key_value(false, view));
        Ok(Event {
            r#type: i32::from(self.record.is_tombstone()),
            kv: Some(self.record.into_key_value(self.revision)),
            prev_kv: prev_kv.transpose()?,
        })
    }
}

impl Reader {
    /// Subscribes to the latest committed revision.
    pub fn revisions(&self) -> watch::Receiver<i64> {
        self.shared.latest_revision.subscribe()
    }

    /// Returns whether the next events are cheap enough to read inline, which is the case if there
    /// are few events or they are in memory. On a busy host, moving to a blocking thread takes far
    /// longer than such a read, and a client with hundreds of watches would incur that overhead for
    /// every watch.
    pub fn is_short(&self, filter: &EventFilter, from: i64) -> bool {
        let state = self.shared.read();
        let bytes =
            |found: &[Version]| found.iter().map(|version| version.bytes as usize).sum::<usize>();
        let is_small = |found: Vec<Version>| bytes(&found) <= BATCH_BYTES;
        state.durable.revision < from
            || look_up(&state, filter, from, SHORT_MAX).is_some_and(is_small)
    }

    /// Reads the next batch of events, starting at revision `from`. If the first revision alone
    /// exceeds the batch size, that revision is omitted unless `may_be_large` is set.
    ///
    /// # Errors
    ///
    /// Returns an error if `from` has been compacted or the store is corrupt.
    pub fn events(
        &self,
        filter: &EventFilter,
        from: i64,
        may_be_large: bool,
    ) -> Result<Events, Rejection> {
        let (mut written, up_to) = self.matching_records(filter, from)?;
        let view = if filter.prev_kv { self.find_previous(&mut written)? } else { None };
        let (count, bytes) = batch_size(&written);
        let is_omitted = bytes > BATCH_BYTES && !may_be_large;
        let rest = written.split_off(if is_omitted { 0 } else { count });
        let events = written.into_iter().map(|entry| entry.into_event(view.as_ref()));
        Ok(Events {
            events: events.collect::<Result<_, _>>()?,
            up_to: rest.first().map_or(up_to, |entry| entry.revision.main - 1),
            omitted_bytes: if is_omitted { bytes } else { 0 },
        })
    }

    /// Returns roughly one batch of matching records, and the last revision scanned.
    fn matching_records(
        &self,
        filter: &EventFilter,
        from: i64,
    ) -> Result<(Vec<MatchedRecord>, i64), Rejection> {
        let state = self.shared.read();
        if from < state.committed.compacted {
            return Err(Rejection::Compacted);
        }
        let up_to = state.committed.revision;
        if let Some(versions) = look_up(&state, filter, from, LOOKUP_MAX) {
            let in_memory = |version: &Version| {
                let record = state.recent(version.revision())?;
                Some(Ok((version.revision(), record.clone())))
            };
            // Serve the records from memory, so that a write that matches a thousand watches does
            // not cause a thousand reads of the file.
            if let Some(records) = versions.iter().map(in_memory).collect::<Option<Vec<_>>>() {
                drop(state);
                return Ok(collect_batch(filter, records.into_iter(), up_to)?);
            }
            let found = versions.into_iter().map(|version| SelectedVersion::new(&state, version));
            let found: Vec<SelectedVersion> = found.collect();
            let view = self.shared.disk.view()?;
            drop(state);
            let records = found.into_iter().map(|found| found.record(&view));
            return Ok(collect_batch(filter, records, up_to)?);
        }
        if from <= state.durable.revision {
            let up_to = state.durable.revision;
            let view = self.shared.disk.view()?;
            drop(state);
            return Ok(collect_batch(
                filter,
                view.records_from(Revision { main: from, sub: 0 })?,
                up_to,
            )?);
        }
        let first = state.recent.partition_point(|(revision, _)| revision.main < from);
        let records = state.recent.range(first..).cloned().map(Ok);
        Ok(collect_batch(filter, records, up_to)?)
    }

    /// Looks up the previous version of each written key, skipping versions that have been
    /// compacted. If any previous version is found, returns a view for reading those versions.
    fn find_previous(&self, written: &mut [MatchedRecord]) -> Result<Option<DiskView>, StoreError> {
        let state = self.shared.read();
        // A newly created key has no previous version, even if the same transaction deleted it
        // first.
        let is_change = |entry: &&mut MatchedRecord| entry.record.create != entry.revision.main;
        for entry in written.iter_mut().filter(is_change) {
            let before = entry.revision.main - 1;
            let version = state.index.at(&entry.record.key, before);
            let version = version.filter(|_| before >= state.committed.compacted);
            entry.previous = version.map(|version| SelectedVersion::new(&state, version));
        }
        let has_previous = written.iter().any(|entry| entry.previous.is_some());
        has_previous.then(|| self.shared.disk.view()).transpose()
    }
}

/// Looks up the committed versions of the watched keys in the index. Returns `None` if there are
/// too many. With the index, a watch on a few keys does not have to scan the writes to all other
/// keys.
fn look_up(state: &State, filter: &EventFilter, from: i64, max_count: i64) -> Option<Vec<Version>> {
    let up_to = state.committed.revision;
    // If only a few revisions were written, scanning those revisions is faster than an index
    // lookup.
    let max_count = usize::try_from(max_count.min(up_to - from + 2)).ok()?;
    state.index.written(filter.range(), from, up_to, max_count)
}

/// Returns the matching records up to revision `up_to`, and the last revision scanned.
fn collect_batch(
    filter: &EventFilter,
    records: impl Iterator<Item = Result<(Revision, Record), StoreError>>,
    up_to: i64,
) -> Result<(Vec<MatchedRecord>, i64), StoreError> {
    let mut found = Vec::new();
    let mut bytes = 0;
    let mut last = 0;
    for (count, record) in records.enumerate() {
        let (revision, record) = record?;
        let is_full = bytes > BATCH_BYTES || count > BATCH_RECORDS;
        if revision.main > up_to {
            break;
        }
        if is_full && revision.main > last {
            return Ok((found, last));
        }
        last = revision.main;
        if filter.matches(&record) {
            bytes += record.bytes();
            found.push(MatchedRecord { revision, record, previous: None });
        }
    }
    Ok((found, up_to))
}

/// Returns the number and total size of the records that fit in one batch. The first revision is
/// always included.
fn batch_size(written: &[MatchedRecord]) -> (usize, usize) {
    let mut count = 0;
    let mut bytes = 0;
    for revision in written.chunk_by(|previous, next| previous.revision.main == next.revision.main)
    {
        let more = revision.iter().map(MatchedRecord::bytes).sum::<usize>();
        if count > 0 && bytes + more > BATCH_BYTES {
            break;
        }
        count += revision.len();
        bytes += more;
    }
    (count, bytes)
}
