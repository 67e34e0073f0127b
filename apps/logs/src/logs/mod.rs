//! The replicated log store. It is deterministic: callers pass in the time, and nothing here reads
//! a clock.

mod budget;
mod dates;
mod dedup;
mod policy;
mod read;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::{io, mem};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use self::budget::{LabelBudget, TENANT_BYTES_MAX};
use self::dates::Dates;
use self::dedup::Fingerprints;
use crate::chunk::{Chunk, ChunkLocation};
use crate::line::{Batch, LABELS_BYTES_MAX, Labels, Line, Record, Time};
use crate::parquet::Row;
pub use budget::StreamLimit;
pub use dates::DateReport;
pub use policy::{HOUR, Policy, PolicyChange, Retention};
pub use read::{
    IsCanceled, RESULT_BYTES_MAX, ReadUnit, SelectError, StoreSize, StreamSize, check_canceled,
};

/// The window in which a retried batch is deduplicated.
const DEDUP_WINDOW: Time = HOUR;
/// The maximum number of idempotency keys to keep.
const KEYS_MAX: usize = 1_000_000;
/// The size at which the buffered new lines are turned into a chunk. The size is limited because no
/// entries are applied while a chunk is being written.
const CHUNK_BYTES: u64 = 16 << 20;
/// The minimum number of chunks that fit within the retention limits. The size of each chunk is
/// limited accordingly.
const CHUNKS_MIN: u64 = 16;
/// The maximum number of metadata names that a chunk records.
const METADATA_NAMES_MAX: usize = 100;
/// The buffered lines are turned into a chunk when the labels of new streams reach this total size,
/// so that the labels can later be freed by evicting that chunk.
const NEW_STREAM_BYTES_MAX: u64 = TENANT_BYTES_MAX / 4;

/// All stored lines. Cloning takes constant time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Logs {
    /// The cluster's policy, which the first command initializes.
    pub policy: Option<Policy>,
    /// The dates that the replicas have reported.
    pub dates: Dates,
    /// The lines that are not in a chunk yet, with their stream IDs, keyed by timestamp and line
    /// number.
    new: OrdMap<(Time, u64), (u32, Arc<Record>)>,
    new_bytes: u64,
    /// The streams of the new lines.
    new_streams: OrdSet<u32>,
    new_stream_bytes: u64,
    /// The arrival time of the first new line.
    new_since: Time,
    /// The older lines, in arrival order.
    chunks: OrdMap<u64, Chunk>,
    streams: OrdMap<u32, Stream>,
    stream_ids: OrdMap<Arc<Labels>, u32>,
    budget: LabelBudget,
    /// The idempotency keys of the last hour. `keys_by_time` orders them by arrival time.
    keys: OrdSet<[u8; 16]>,
    keys_by_time: OrdSet<(Time, [u8; 16])>,
    fingerprints: Fingerprints,
    /// Totals over all stored lines.
    lines: u64,
    bytes: u64,
    last_line: u64,
    last_stream: u32,
    last_chunk: u64,
    /// The earliest timestamp that queries see. Only the read-only copies for queries set it.
    #[serde(skip)]
    visible_from: Time,
}

/// A distinct label set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Stream {
    labels: Arc<Labels>,
    /// A reference count: one for each chunk that contains lines of this stream, plus one if the
    /// stream has lines that are not in a chunk yet.
    uses: u64,
}

impl Logs {
    /// Removes the new streams that exceed the label budget from a batch. Call this method before
    /// pushing the batch.
    ///
    /// # Errors
    /// Returns an error if a stream was removed. The rest of the batch can still be pushed.
    pub fn admit(&self, batch: &mut Batch) -> Result<(), StreamLimit> {
        let mut budget = self.budget.clone();
        let mut admitted = BTreeSet::new();
        let count = batch.streams.len();
        batch.streams.retain(|(labels, _)| {
            if self.stream_ids.contains_key(labels) || admitted.contains(labels) {
                return true;
            }
            let has_room = budget.has_room_for(labels);
            if has_room {
                budget.add(labels);
                admitted.insert(labels.clone());
            }
            has_room
        });
        if batch.streams.len() == count {
            return Ok(());
        }
        // Clear the idempotency key. Only part of the batch is stored, so a retry must not be
        // dropped as a duplicate.
        batch.idempotency_key = None;
        Err(StreamLimit)
    }

    /// Adds a batch and applies the size limit. Returns the lines that were added, or no lines if
    /// the batch is a duplicate. `now` is the cluster time, which only measures intervals.
    pub fn push(&mut self, now: Time, mut batch: Batch, retention: Retention) -> Vec<Line> {
        self.expire_idempotency_keys(now);
        if let Some(key) = batch.idempotency_key {
            if self.keys.insert(key).is_some() {
                return Vec::new();
            }
            self.keys_by_time.insert((now, key));
        }
        if batch.deduplicate {
            self.fingerprints.remove_duplicates(&mut batch.streams);
        }
        if self.new.is_empty() {
            self.new_since = now;
        }
        let mut added = Vec::new();
        for (labels, lines) in batch.streams {
            // Request validation already rejects oversized labels. Skip them here too, because no
            // replica could write a chunk file that contains them.
            if lines.is_empty() || labels.bytes() > LABELS_BYTES_MAX {
                continue;
            }
            let (stream, labels) = self.acquire_stream(labels);
            for record in lines.into_iter().map(Arc::new) {
                self.last_line += 1;
                self.new_bytes += record.bytes() as u64;
                let key = (record.time, self.last_line);
                self.new.insert(key, (stream, Arc::clone(&record)));
                added.push(Line {
                    number: self.last_line,
                    labels: Arc::clone(&labels),
                    record,
                });
            }
        }
        self.lines += added.len() as u64;
        self.bytes += added
            .iter()
            .map(|line| line.record.bytes() as u64)
            .sum::<u64>();
        self.seal_chunk(now, retention);
        self.remove_excess(retention.bytes);
        added
    }

    /// Removes the keys that are older than [`DEDUP_WINDOW`] or exceed [`KEYS_MAX`].
    fn expire_idempotency_keys(&mut self, now: Time) {
        while let Some((time, key)) = self.keys_by_time.get_min().copied() {
            if time + DEDUP_WINDOW > now && self.keys_by_time.len() < KEYS_MAX {
                return;
            }
            self.keys_by_time.remove(&(time, key));
            self.keys.remove(&key);
        }
    }

    /// Returns the ID of a stream that receives new lines, creating the stream if necessary.
    fn acquire_stream(&mut self, labels: Labels) -> (u32, Arc<Labels>) {
        let (id, labels) = match self.stream_ids.get_key_value(&labels) {
            Some((labels, id)) => (*id, Arc::clone(labels)),
            None => {
                let labels = Arc::new(labels);
                self.last_stream = self.free_stream_id();
                self.budget.add(&labels);
                self.stream_ids
                    .insert(Arc::clone(&labels), self.last_stream);
                let stream = Stream {
                    labels: Arc::clone(&labels),
                    uses: 0,
                };
                self.streams.insert(self.last_stream, stream);
                (self.last_stream, labels)
            }
        };
        if self.new_streams.insert(id).is_none() {
            self.streams[&id].uses += 1;
            self.new_stream_bytes += labels.bytes() as u64;
        }
        (id, labels)
    }

    /// Returns the next unused stream ID. IDs wrap around.
    fn free_stream_id(&self) -> u32 {
        let mut id = self.last_stream.wrapping_add(1);
        while self.streams.contains_key(&id) {
            id = id.wrapping_add(1);
        }
        id
    }

    /// Returns the earliest and the latest timestamp of the new lines, if there are any.
    fn new_time_bounds(&self) -> Option<(Time, Time)> {
        let ((first, _), _) = self.new.get_min()?;
        let ((last, _), _) = self.new.get_max()?;
        Some((*first, *last))
    }

    /// Turns the new lines into a chunk if they are large or old enough.
    fn seal_chunk(&mut self, now: Time, retention: Retention) {
        let is_full = self.new_bytes >= CHUNK_BYTES.min(retention.bytes / CHUNKS_MIN)
            || self.new_stream_bytes >= NEW_STREAM_BYTES_MAX;
        let is_old = now.saturating_sub(self.new_since) >= retention.age / CHUNKS_MIN;
        if !is_full && !is_old {
            return;
        }
        let Some((first_time, last_time)) = self.new_time_bounds() else {
            return;
        };
        let row = |((_, number), (stream, record))| {
            let labels = Arc::clone(&self.streams[&stream].labels);
            let line = Line {
                number,
                labels,
                record,
            };
            (stream, line)
        };
        let mut rows: Vec<_> = mem::take(&mut self.new).into_iter().map(row).collect();
        // The sort is stable, so each stream's lines stay in order.
        rows.sort_by_key(|(stream, _)| *stream);
        let streams = rows.chunk_by(|(one, _), (other, _)| one == other);
        let streams = streams.map(|rows| (rows[0].0, rows.len() as u32));
        self.new_streams.clear();
        self.new_stream_bytes = 0;
        let chunk = Chunk {
            first_time,
            last_time,
            lines: rows.len() as u64,
            bytes: mem::take(&mut self.new_bytes),
            streams: streams.collect(),
            metadata: metadata_names(&rows),
            content: ChunkLocation::Memory(rows.into()),
        };
        self.last_chunk += 1;
        self.chunks.insert(self.last_chunk, chunk);
    }

    /// Returns the numbers of the chunks whose lines have all expired at `date`. These need not be
    /// the oldest chunks, because a replica with a wrong date accepts lines from the far future.
    pub fn expired(&self, date: Time, age_max: Time) -> Vec<u64> {
        self.chunks
            .iter()
            .filter(|(_, chunk)| chunk.last_time.saturating_add(age_max) < date)
            .map(|(number, _)| *number)
            .collect()
    }

    /// Removes the chunks that have [expired](Self::expired) at `date`.
    pub fn remove_expired(&mut self, date: Time, age_max: Time) {
        for number in self.expired(date, age_max) {
            self.remove_chunk(number);
        }
    }

    /// Removes the oldest chunks until the lines and labels fit their limits, but never the newest
    /// chunk.
    fn remove_excess(&mut self, bytes_max: u64) {
        while (self.bytes > bytes_max || self.budget.must_evict())
            && self.chunks.len() > 1
            && let Some((oldest, _)) = self.chunks.get_min()
        {
            self.remove_chunk(*oldest);
        }
    }

    fn remove_chunk(&mut self, number: u64) {
        let chunk = self.chunks.remove(&number).expect("chunk should exist");
        self.lines -= chunk.lines;
        self.bytes -= chunk.bytes;
        for (id, _) in chunk.streams.iter() {
            self.streams[id].uses -= 1;
            if self.streams[id].uses == 0 {
                let stream = self.streams.remove(id).expect("stream should exist");
                self.stream_ids.remove(&stream.labels);
                self.budget.remove(&stream.labels);
            }
        }
    }

    /// Returns a digest that reveals whether replicas have diverged.
    pub fn digest(&self) -> u64 {
        let numbers = [
            self.lines,
            self.bytes,
            self.last_line,
            self.last_chunk,
            self.budget.total(),
            self.keys.len() as u64,
            self.fingerprints.count() as u64,
        ];
        let mix = |digest: u64, number: u64| {
            (digest.rotate_left(7) ^ number).wrapping_mul(0x9E37_79B9_7F4A_7C15)
        };
        numbers.into_iter().fold(0, mix)
    }
}

/// Returns the metadata names in `rows`, or `None` if there are too many.
fn metadata_names(rows: &[Row]) -> Option<Arc<[String]>> {
    let names = rows
        .iter()
        .flat_map(|(_, line)| line.record.metadata.iter());
    let names: BTreeSet<_> = names.map(|(name, _)| name).collect();
    let is_within_limit = names.len() <= METADATA_NAMES_MAX;
    is_within_limit.then(|| names.into_iter().map(str::to_owned).collect())
}

/// Methods for the storage layer.
impl Logs {
    /// Returns all chunks, ordered by number.
    pub fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.chunks.values()
    }

    /// Returns whether a chunk with this number exists.
    pub fn has_chunk(&self, number: u64) -> bool {
        self.chunks.contains_key(&number)
    }

    /// Returns whether any chunk has not been written to a file yet.
    pub fn has_new_chunk(&self) -> bool {
        self.chunks
            .get_max()
            .is_some_and(|(_, chunk)| chunk.is_new())
    }

    /// Replaces the location of each chunk's lines.
    ///
    /// # Errors
    /// Returns an error if `content` fails.
    pub fn set_contents(
        &mut self,
        mut content: impl FnMut(u64, &Chunk) -> io::Result<ChunkLocation>,
    ) -> io::Result<()> {
        let numbers: Vec<_> = self.chunks.keys().copied().collect();
        for number in numbers {
            self.chunks[&number].content = content(number, &self.chunks[&number])?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::TENANT_LABEL;

    const RETENTION: Retention = Retention {
        age: Time::MAX,
        bytes: u64::MAX,
    };

    /// Adds a line to an app's stream. Returns whether it was accepted.
    fn push(logs: &mut Logs, app: String) -> bool {
        let labels = Labels::from_iter([("app".to_owned(), app)]);
        push_labels(logs, labels)
    }

    fn push_labels(logs: &mut Logs, labels: Labels) -> bool {
        let mut batch = Batch {
            streams: vec![(labels, vec![Record::default()])],
            ..Batch::default()
        };
        logs.admit(&mut batch).is_ok() && !logs.push(0, batch, RETENTION).is_empty()
    }

    #[test]
    fn labels_of_other_tenants_are_rejected_instead_of_evicting_lines() {
        let mut logs = Logs::default();
        assert!(push(&mut logs, "victim".to_owned()));
        let padding = "x".repeat(16_000);
        let mut push_as = |tenant: String, number: u32| {
            let labels = [
                (TENANT_LABEL, tenant),
                ("app", format!("{number}{padding}")),
            ];
            let labels = labels.map(|(name, value)| (name.to_owned(), value));
            push_labels(&mut logs, Labels::from_iter(labels))
        };
        assert!(!(0..9_000).all(|number| push_as("noisy".to_owned(), number)));
        assert!(push_as("quiet".to_owned(), 0));
        assert!(!(0..9_000).all(|number| push_as(number.to_string(), 0)));
        assert!(push_as("noisy".to_owned(), 0));
        assert_eq!(logs.lines, logs.last_line, "lines were evicted");
    }

    #[test]
    fn stream_ids_wrap_around() {
        let mut logs = Logs::default();
        push(&mut logs, "first".to_owned());
        logs.last_stream = u32::MAX - 1;
        for app in ["a", "b", "c"] {
            push(&mut logs, app.to_owned());
        }
        let apps: BTreeSet<_> = logs
            .labels()
            .filter_map(|labels| labels.get("app"))
            .collect();
        assert_eq!(apps, ["a", "b", "c", "first"].into());
    }

    #[test]
    fn label_memory_is_bounded() {
        let mut logs = Logs::default();
        assert!(!push(&mut logs, "x".repeat(LABELS_BYTES_MAX)));
        let padding = "x".repeat(16_000);
        for number in 0..11_000 {
            assert!(push(&mut logs, format!("{number}{padding}")));
        }
        assert!(logs.budget.total() <= TENANT_BYTES_MAX);
    }
}
