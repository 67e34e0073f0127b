//! Chunks, the unit in which lines are stored and expired.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::blocks::ChunkFile;
use crate::line::{Labels, Line, Time};
use crate::parquet::{self, Row, RowRange, Times};

/// An immutable set of lines from several streams.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Chunk {
    /// The earliest timestamp.
    pub first_time: Time,
    /// The latest timestamp.
    pub last_time: Time,
    /// The number of lines.
    pub lines: u64,
    /// The in-memory size of the lines.
    pub bytes: u64,
    /// The ID and line count of each stream, in the order in which the lines are stored.
    pub streams: Arc<[(u32, u32)]>,
    /// The metadata names that occur in the lines, or `None` if there are too many names to record.
    pub metadata: Option<Arc<[String]>>,
    /// The lines, which are stored in a separate file.
    #[serde(skip)]
    pub content: ChunkLocation,
}

/// The location of a chunk's lines.
#[derive(Clone, Debug)]
pub enum ChunkLocation {
    /// In memory until the next commit. The lines are sorted by stream and then by time.
    Memory(Arc<[Row]>),
    /// In a Parquet file.
    File(Arc<ChunkFile>),
}

impl Default for ChunkLocation {
    fn default() -> Self {
        Self::Memory(Arc::default())
    }
}

impl Chunk {
    /// Returns whether the chunk has not been written to a file yet.
    pub fn is_new(&self) -> bool {
        matches!(self.content, ChunkLocation::Memory(_))
    }

    /// Returns `true` if no line has a metadata name that matches `predicate`, and `false` if a
    /// line may have such a name.
    pub fn has_no_metadata(&self, predicate: impl Fn(&str) -> bool) -> bool {
        self.metadata
            .as_ref()
            .is_some_and(|names| !names.iter().any(|name| predicate(name)))
    }

    /// Returns the row range of each wanted stream.
    pub fn row_ranges(&self, wanted: &BTreeMap<u32, Arc<Labels>>) -> Vec<RowRange> {
        let mut ranges = Vec::new();
        let mut start = 0;
        for (stream, lines) in self.streams.iter() {
            let end = start + *lines as usize;
            if let Some(labels) = wanted.get(stream) {
                ranges.push((start..end, Arc::clone(labels)));
            }
            start = end;
        }
        ranges
    }

    /// Returns the lines of the wanted streams in a time range.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or is corrupt.
    pub fn read(
        &self,
        times: &Range<Time>,
        wanted: &BTreeMap<u32, Arc<Labels>>,
    ) -> io::Result<Vec<Line>> {
        let row_ranges = self.row_ranges(wanted);
        match &self.content {
            ChunkLocation::Memory(rows) => {
                let lines = row_ranges.into_iter().flat_map(|(range, labels)| {
                    rows[range].iter().map(move |(_, line)| Line {
                        labels: Arc::clone(&labels),
                        ..line.clone()
                    })
                });
                Ok(lines
                    .filter(|line| times.contains(&line.record.time))
                    .collect())
            }
            ChunkLocation::File(file) => {
                parquet::read(file.open()?, times, &row_ranges).map_err(io::Error::other)
            }
        }
    }

    /// Returns the chunk's earliest timestamp once for each line of the wanted streams, without
    /// reading the file.
    pub fn first_times(&self, wanted: &BTreeMap<u32, Arc<Labels>>) -> Vec<Times> {
        self.row_ranges(wanted)
            .into_iter()
            .map(|(range, labels)| (labels, vec![self.first_time; range.len()]))
            .collect()
    }

    /// Returns the timestamps of each wanted stream in a time range, in ascending order.
    ///
    /// # Errors
    /// See [`read`](Self::read).
    pub fn read_times(
        &self,
        times: &Range<Time>,
        wanted: &BTreeMap<u32, Arc<Labels>>,
    ) -> io::Result<Vec<Times>> {
        let row_ranges = self.row_ranges(wanted);
        match &self.content {
            ChunkLocation::Memory(rows) => {
                let times_at = |range: Range<usize>| {
                    let all = rows[range].iter().map(|(_, line)| line.record.time);
                    all.filter(|time| times.contains(time)).collect()
                };
                Ok(row_ranges
                    .into_iter()
                    .map(|(range, labels)| (labels, times_at(range)))
                    .collect())
            }
            ChunkLocation::File(file) => {
                parquet::read_times(file.open()?, times, &row_ranges).map_err(io::Error::other)
            }
        }
    }

    /// Returns the chunk in Parquet format.
    ///
    /// # Errors
    /// See [`read`](Self::read).
    pub fn to_bytes(&self) -> io::Result<Bytes> {
        match &self.content {
            ChunkLocation::Memory(rows) => {
                let bytes = parquet::write(rows).map_err(io::Error::other)?;
                Ok(bytes.into())
            }
            ChunkLocation::File(file) => file.open()?.read_all(),
        }
    }
}
