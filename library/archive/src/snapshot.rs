//! Snapshots, which are stored in parts. A manifest describes each snapshot, and is written last.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use littleraft::raw::{ExportedSnapshot, LogId, Snapshot};
use minicbor::{Decode, Encode};

use crate::bucket::Bucket;
use crate::names::{SegmentName, TimelineId};

/// The metadata of a snapshot.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct Manifest {
    /// The last entry that the snapshot covers.
    #[n(0)]
    pub position: LogId,
    /// The first segment to replay.
    #[n(1)]
    pub first_segment: SegmentName,
    /// The time at which the upload started. The directory that contains the parts is named after
    /// this time.
    #[n(2)]
    pub started_at: u64,
    /// The number of parts.
    #[n(3)]
    pub parts: u64,
}

impl Manifest {
    pub fn part_names(self, timeline: TimelineId) -> impl Iterator<Item = String> {
        let dir = timeline.parts_of(self.started_at);
        (1..=self.parts).map(move |number| part_name(&dir, number))
    }
}

fn part_name(dir: &str, number: u64) -> String {
    format!("{dir}/{number:06}")
}

/// The parts of one snapshot as a stream.
pub(crate) struct Parts {
    bucket: Bucket,
    dir: String,
    /// The number of parts that have been started. Parts are numbered from 1.
    started: u64,
}

impl Parts {
    pub fn new(bucket: Bucket, timeline: TimelineId, started_at: u64) -> Self {
        let dir = timeline.parts_of(started_at);
        Self {
            bucket,
            dir,
            started: 0,
        }
    }

    /// Uploads a snapshot, and returns the number of parts.
    pub fn upload<V: Snapshot>(self, mut snapshot: ExportedSnapshot<V>) -> io::Result<u64> {
        let mut upload = Upload {
            parts: self,
            part: Vec::new(),
        };
        let stored = snapshot
            .write_to(&mut upload)
            .and_then(|()| upload.upload_part());
        let Self {
            bucket,
            dir,
            started,
        } = upload.parts;
        // If this deletion fails, pruning removes the parts later.
        stored.inspect_err(|_| drop(bucket.delete_dir(&dir)))?;
        Ok(started)
    }

    /// Reads a snapshot of `count` parts.
    pub fn download(self, count: u64) -> impl Read + Send + 'static {
        Download {
            parts: self,
            count,
            part: Bytes::new(),
        }
    }

    fn next_name(&mut self) -> String {
        self.started += 1;
        part_name(&self.dir, self.started)
    }
}

struct Upload {
    parts: Parts,
    part: Vec<u8>,
}

impl Upload {
    fn upload_part(&mut self) -> io::Result<()> {
        let name = self.parts.next_name();
        self.parts
            .bucket
            .put(&name, &self.part)
            .map_err(io::Error::other)?;
        self.part.clear();
        Ok(())
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part_bytes = self.parts.bucket.part_bytes;
        if self.part.len() == part_bytes {
            self.upload_part()?;
        }
        let count = bytes.len().min(part_bytes - self.part.len());
        self.part.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Download {
    parts: Parts,
    count: u64,
    part: Bytes,
}

impl Read for Download {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() && self.parts.started < self.count {
            let name = self.parts.next_name();
            self.part = self.parts.bucket.get(&name).map_err(io::Error::other)?;
        }
        (&mut self.part).reader().read(out)
    }
}
