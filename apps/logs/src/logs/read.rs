//! Queries over the log store. A query reads only a few chunks at a time, to bound memory usage.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::thread;

use imbl::OrdMap;
use thiserror::Error;

use super::{Logs, Stream};
use crate::chunk::Chunk;
use crate::line::{Labels, Line, Record, Time};
use crate::parquet::Times;

/// The maximum number of read units that one query reads concurrently.
const CONCURRENCY_MAX: usize = 4;
/// The size limit of a query result, both in memory and as JSON.
pub const RESULT_BYTES_MAX: usize = 64 << 20;

/// A callback that returns whether the client has disconnected.
pub type IsCanceled<'a> = &'a (dyn Fn() -> bool + Sync);

/// An error from selecting lines.
#[derive(Debug, Error)]
pub enum SelectError {
    /// A chunk file cannot be read.
    #[error(transparent)]
    File(#[from] io::Error),
    /// The result exceeds the response size limit.
    #[error(
        "result too large (limit: {RESULT_BYTES_MAX} bytes); reduce `limit` or narrow the query"
    )]
    TooLarge,
    /// The client has disconnected.
    #[error("client disconnected")]
    Canceled,
}

/// Returns an error if the client has disconnected.
pub fn check_canceled(is_canceled: IsCanceled<'_>) -> Result<(), SelectError> {
    if is_canceled() {
        return Err(SelectError::Canceled);
    }
    Ok(())
}

/// The size of a stream within a time range.
#[derive(Debug)]
pub struct StreamSize {
    /// The stream's labels.
    pub labels: Arc<Labels>,
    /// The exact number of lines.
    pub lines: u64,
    /// An estimate, which assumes that all lines of a chunk have the same size.
    pub bytes: u64,
}

/// Reads units concurrently and returns the matching lines.
fn read_all(
    units: &[ReadUnit<'_>],
    predicate: &(impl Fn(&Line) -> bool + Sync),
) -> io::Result<Vec<Line>> {
    let read = |unit: &ReadUnit<'_>| -> io::Result<Vec<Line>> {
        Ok(unit.read()?.into_iter().filter(predicate).collect())
    };
    if let [unit] = units {
        return read(unit);
    }
    thread::scope(|scope| {
        let readers: Vec<_> = units
            .iter()
            .map(|unit| scope.spawn(|| read(unit)))
            .collect();
        let lines = readers
            .into_iter()
            .map(|reader| reader.join().expect("reader thread should not panic"));
        Ok(lines.collect::<io::Result<Vec<_>>>()?.concat())
    })
}

impl Logs {
    /// Returns a read-only copy that contains only the streams for which `visible_labels` returns
    /// `Some`. Each stream's labels are replaced by the returned labels.
    pub fn scoped(mut self, visible_labels: impl Fn(&Arc<Labels>) -> Option<Arc<Labels>>) -> Self {
        let streams = self.streams.iter().filter_map(|(id, stream)| {
            let labels = visible_labels(&stream.labels)?;
            Some((*id, Stream { labels, ..*stream }))
        });
        self.streams = streams.collect();
        self
    }

    /// Returns a read-only copy without the lines that are older than the retention period. Such
    /// lines remain stored until their whole chunk is deleted.
    pub fn unexpired(mut self, now: Time) -> Self {
        self.visible_from = now.saturating_sub(self.policy.unwrap_or_default().keep.age);
        self
    }

    /// Returns the wanted streams that have lines in a time range, sorted by their labels.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read, or the client has disconnected.
    pub fn stream_sizes(
        &self,
        times: Range<Time>,
        predicate: impl Fn(&Labels) -> bool,
        is_canceled: IsCanceled<'_>,
    ) -> Result<Vec<StreamSize>, SelectError> {
        // All units share a stream's labels, so their address identifies the stream cheaply.
        let mut sizes = HashMap::new();
        let mut add = |labels: &Arc<Labels>, lines, bytes| {
            let size = sizes
                .entry(Arc::as_ptr(labels))
                .or_insert_with(|| StreamSize {
                    labels: Arc::clone(labels),
                    lines: 0,
                    bytes: 0,
                });
            size.lines += lines;
            size.bytes += bytes;
        };
        for unit in self.read_units(times, false, |labels| !is_canceled() && predicate(labels)) {
            check_canceled(is_canceled)?;
            unit.measure(&mut add)?;
        }
        let mut sizes: Vec<_> = sizes.into_values().filter(|size| size.lines > 0).collect();
        sizes.sort_unstable_by(|one, other| one.labels.cmp(&other.labels));
        check_canceled(is_canceled)?;
        Ok(sizes)
    }

    /// Returns the units that may contain lines of the wanted streams in a time range. For a
    /// backward query, the units are sorted by their latest timestamp in descending order.
    /// Otherwise, they are sorted by their earliest timestamp.
    pub fn read_units(
        &self,
        times: Range<Time>,
        is_backward: bool,
        predicate: impl Fn(&Labels) -> bool,
    ) -> Vec<ReadUnit<'_>> {
        let times = times.start.max(self.visible_from)..times.end;
        let streams = self
            .streams
            .iter()
            .filter(|(_, stream)| predicate(&stream.labels));
        let wanted = streams.map(|(id, stream)| (*id, Arc::clone(&stream.labels)));
        let wanted: Arc<BTreeMap<_, _>> = Arc::new(wanted.collect());
        let unit = |first: Time, last: Time, source| ReadUnit {
            first,
            last,
            times: times.clone(),
            wanted: Arc::clone(&wanted),
            source,
        };
        let has_wanted = |chunk: &&Chunk| {
            chunk
                .streams
                .iter()
                .any(|(stream, _)| wanted.contains_key(stream))
        };
        let chunks = self
            .chunks()
            .filter(has_wanted)
            .map(|chunk| unit(chunk.first_time, chunk.last_time, Source::Chunk(chunk)));
        let new = self
            .new_time_bounds()
            .map(|(first, last)| unit(first, last, Source::New(&self.new)));
        let mut units: Vec<_> = chunks
            .chain(new)
            .filter(|unit| unit.first < times.end && unit.last >= times.start)
            .collect();
        if is_backward {
            units.sort_by_key(|unit| Reverse(unit.last))
        } else {
            units.sort_by_key(|unit| unit.first)
        }
        units
    }

    /// Returns the first `limit` matching lines in a time range, ordered by timestamp and then by
    /// commit order. A backward query returns the last lines, in reverse order.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read, the result is too large, or the client has
    /// disconnected.
    pub fn select(
        &self,
        times: Range<Time>,
        is_backward: bool,
        limit: usize,
        selects_stream: impl Fn(&Labels) -> bool,
        predicate: impl Fn(&Line) -> bool + Sync,
        is_canceled: IsCanceled<'_>,
    ) -> Result<Vec<Line>, SelectError> {
        let units = self.read_units(times, is_backward, |labels| {
            !is_canceled() && selects_stream(labels)
        });
        let predicate = |line: &Line| !is_canceled() && predicate(line);
        let mut found = Vec::<Line>::new();
        let mut rest = &units[..];
        let mut concurrency = 1;
        while let Some(unit) = rest.first() {
            let last = found.last().filter(|_| found.len() >= limit);
            let is_complete = last.is_some_and(|last| {
                if is_backward {
                    unit.last < last.record.time
                } else {
                    unit.first > last.record.time
                }
            });
            if is_complete || limit == 0 || is_canceled() {
                break;
            }
            let (next, later) = rest.split_at(concurrency.min(rest.len()));
            found.extend(read_all(next, &predicate)?);
            found.sort_by_key(|line| (line.record.time, line.number));
            if is_backward {
                found.reverse();
            }
            found.truncate(limit);
            if found.iter().map(Line::bytes).sum::<usize>() > RESULT_BYTES_MAX {
                return Err(SelectError::TooLarge);
            }
            // Most queries need only the newest unit. Queries that need more units are I/O-bound,
            // so the number of concurrent reads is increased gradually.
            rest = later;
            concurrency = CONCURRENCY_MAX.min(2 * concurrency);
        }
        check_canceled(is_canceled)?;
        Ok(found)
    }

    /// Returns the labels of all streams that have lines.
    pub fn labels(&self) -> impl Iterator<Item = &Labels> {
        self.streams.values().map(|stream| &*stream.labels)
    }

    /// Returns the number of the last line.
    pub fn last_line(&self) -> u64 {
        self.last_line
    }

    /// Returns the amount of stored data.
    pub fn size(&self) -> StoreSize {
        StoreSize {
            lines: self.lines,
            bytes: self.bytes,
        }
    }
}

/// An amount of stored data, ordered by lines and then by bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoreSize {
    /// The number of lines.
    pub lines: u64,
    /// The uncompressed size of the lines.
    pub bytes: u64,
}

/// A part of the store that is read as a unit: either one chunk, or the lines that are not in a
/// chunk yet.
pub struct ReadUnit<'a> {
    first: Time,
    last: Time,
    times: Range<Time>,
    wanted: Arc<BTreeMap<u32, Arc<Labels>>>,
    source: Source<'a>,
}

enum Source<'a> {
    New(&'a OrdMap<(Time, u64), (u32, Arc<Record>)>),
    Chunk(&'a Chunk),
}

impl ReadUnit<'_> {
    /// Calls `add` with the line and byte counts of the wanted streams. A file is read only if its
    /// chunk is partly outside the time range.
    fn measure(&self, mut add: impl FnMut(&Arc<Labels>, u64, u64)) -> io::Result<()> {
        let Source::Chunk(chunk) = self.source else {
            for line in self.read()? {
                add(&line.labels, 1, line.record.bytes() as u64);
            }
            return Ok(());
        };
        let mut add =
            |labels: &_, lines: u64| add(labels, lines, chunk.bytes * lines / chunk.lines);
        if self.times.contains(&self.first) && self.times.contains(&self.last) {
            for (rows, labels) in chunk.row_ranges(&self.wanted) {
                add(&labels, rows.len() as u64);
            }
        } else {
            for (labels, times) in chunk.read_times(&self.times, &self.wanted)? {
                add(&labels, times.len() as u64);
            }
        }
        Ok(())
    }

    /// Returns the timestamps of each wanted stream in ascending order, without reading the text of
    /// the lines. If `share_points` returns `true` for the first and last timestamps, and the first
    /// timestamp is in the time range, it is used for all lines.
    ///
    /// Returns `None` if the lines are not in a chunk yet, or if their metadata may contain a name
    /// for which `is_needed` returns `true`.
    ///
    /// # Errors
    /// Returns an error if the chunk file cannot be read.
    pub fn read_times(
        &self,
        is_needed: impl Fn(&str) -> bool,
        share_points: impl Fn(Time, Time) -> bool,
    ) -> io::Result<Option<Vec<Times>>> {
        let chunk = match self.source {
            Source::Chunk(chunk) if chunk.has_no_metadata(is_needed) => chunk,
            _ => return Ok(None),
        };
        if self.first >= self.times.start && share_points(self.first, self.last) {
            Ok(Some(chunk.first_times(&self.wanted)))
        } else {
            chunk.read_times(&self.times, &self.wanted).map(Some)
        }
    }

    /// Returns the wanted lines in unspecified order.
    ///
    /// # Errors
    /// Returns an error if the chunk file cannot be read.
    pub fn read(&self) -> io::Result<Vec<Line>> {
        let new = match self.source {
            Source::Chunk(chunk) => return chunk.read(&self.times, &self.wanted),
            Source::New(new) => new,
        };
        let Range { start, end } = self.times;
        let lines = new.range((start, 0)..(end.max(start), 0));
        let line = |(&(_, number), (stream, record)): (&_, &(u32, Arc<Record>))| {
            Some(Line {
                number,
                labels: Arc::clone(self.wanted.get(stream)?),
                record: Arc::clone(record),
            })
        };
        Ok(lines.filter_map(line).collect())
    }
}
