//! Lines that came together, and leave together.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::blocks::ChunkFile;
use crate::line::{Labels, Line, Time};
use crate::parquet::{self, Place, Row, Times};

/// Many lines of several streams. They don't change any more.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Chunk {
    /// The times of the first and the last one.
    pub times: (Time, Time),
    /// How many there are.
    pub lines: u64,
    /// The memory that they need.
    pub bytes: u64,
    /// The numbers of their streams, and how many lines each has. The lines are in this order.
    pub streams: Arc<[(u32, u32)]>,
    /// The names in the lines' metadata, unless they are many.
    pub metadata: Option<Arc<[String]>>,
    /// The lines. A file beside this has them when it is stored.
    #[serde(skip)]
    pub content: Content,
}

/// The place of a chunk's lines.
#[derive(Clone, Debug)]
pub enum Content {
    /// In memory, sorted by stream and then by time, until the next commit.
    Memory(Arc<[Row]>),
    /// In a file.
    File(Arc<ChunkFile>),
}

impl Default for Content {
    fn default() -> Self {
        Self::Memory(Arc::default())
    }
}

impl Chunk {
    /// Returns whether it is in memory only.
    pub fn is_new(&self) -> bool {
        matches!(self.content, Content::Memory(_))
    }

    /// Returns whether no line has any of these names in its metadata.
    pub fn has_no_metadata(&self, named: impl Fn(&str) -> bool) -> bool {
        let names = self.metadata.as_ref();
        names.is_some_and(|names| !names.iter().any(|name| named(name)))
    }

    /// Returns the places of the lines of each wanted stream.
    fn places(&self, wanted: &BTreeMap<u32, Arc<Labels>>) -> Vec<Place> {
        let mut end = 0;
        let place = |(stream, lines): &(u32, u32)| {
            let start = end;
            end += *lines as usize;
            Some((start..end, Arc::clone(wanted.get(stream)?)))
        };
        self.streams.iter().filter_map(place).collect()
    }

    /// Returns the lines of a time in the wanted streams.
    ///
    /// # Errors
    /// If the file can't be read, or is damaged.
    pub fn read(
        &self,
        times: &Range<Time>,
        wanted: &BTreeMap<u32, Arc<Labels>>,
    ) -> io::Result<Vec<Line>> {
        let places = self.places(wanted);
        match &self.content {
            Content::Memory(rows) => {
                let lines = places.into_iter().flat_map(|(place, labels)| {
                    rows[place].iter().map(move |(_, line)| Line {
                        labels: Arc::clone(&labels),
                        ..line.clone()
                    })
                });
                Ok(lines.filter(|line| times.contains(&line.record.time)).collect())
            }
            Content::File(file) => {
                parquet::read(file.open()?, times, &places).map_err(io::Error::other)
            }
        }
    }

    /// Returns the first time for each line of the wanted streams. No file is read for that.
    pub fn first_times(&self, wanted: &BTreeMap<u32, Arc<Labels>>) -> Vec<Times> {
        let places = self.places(wanted).into_iter();
        let first = |place: Range<usize>| vec![self.times.0; place.len()];
        places
            .map(|(place, labels)| (labels, first(place)))
            .collect()
    }

    /// Returns the times of the lines of each wanted stream, if they are in a time. They rise.
    ///
    /// # Errors
    /// The same as those of [`read`](Self::read).
    pub fn read_times(
        &self,
        times: &Range<Time>,
        wanted: &BTreeMap<u32, Arc<Labels>>,
    ) -> io::Result<Vec<Times>> {
        let places = self.places(wanted);
        match &self.content {
            Content::Memory(rows) => {
                let times_at = |place: Range<usize>| {
                    let all = rows[place].iter().map(|(_, line)| line.record.time);
                    all.filter(|time| times.contains(time)).collect()
                };
                let places = places.into_iter();
                Ok(places
                    .map(|(place, labels)| (labels, times_at(place)))
                    .collect())
            }
            Content::File(file) => {
                parquet::read_times(file.open()?, times, &places).map_err(io::Error::other)
            }
        }
    }

    /// Returns the lines as a file has them.
    ///
    /// # Errors
    /// The same as those of [`read`](Self::read).
    pub fn to_bytes(&self) -> io::Result<Bytes> {
        match &self.content {
            Content::Memory(rows) => {
                let bytes = parquet::write(rows).map_err(io::Error::other)?;
                Ok(bytes.into())
            }
            Content::File(file) => file.open()?.all(),
        }
    }
}
