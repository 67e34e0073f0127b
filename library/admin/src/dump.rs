//! The responses of `/log` and `/state`.
//!
//! Each starts with a frame that has a header in JSON. A frame is a little-endian `u32` and that
//! many bytes. The log continues with frames of entries, and the state with its MessagePack.

use std::io::{self, Write};
use std::iter;
use std::ops::RangeInclusive;

use bytes::BytesMut;
use littleraft_core::{Codec, Entry};
use littleraft_wal::Reader;
use serde::{Deserialize, Serialize};

/// The size of one read from the log.
const BATCH_BYTES: usize = 1 << 20;

/// The indexes of the requested entries.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Selection {
    pub from: u64,
    pub to: u64,
}

/// The entries that a log has.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct LogHeader {
    pub first: u64,
    pub last: u64,
    /// The last index that the replica knows to be committed.
    pub committed: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct StateHeader {
    pub index: u64,
}

impl LogHeader {
    pub(crate) fn new(log: &Reader, committed: u64) -> Self {
        let (first, last) = log.indexes().into_inner();
        Self { first, last, committed: committed.min(last) }
    }

    pub(crate) fn select(self, Selection { from, to }: Selection) -> RangeInclusive<u64> {
        self.first.max(from)..=self.last.min(to)
    }
}

/// Returns the entries at `indexes`, in batches. It ends after an error.
pub(crate) fn read_batches(
    log: &Reader,
    indexes: RangeInclusive<u64>,
) -> impl Iterator<Item = io::Result<Vec<Entry>>> {
    let (mut next, last) = (Some(*indexes.start()), *indexes.end());
    iter::from_fn(move || {
        let first = next.take().filter(|first| *first <= last)?;
        Some(log.read(first, last, BATCH_BYTES).map_err(io::Error::other).and_then(|entries| {
            let replaced = || io::Error::other(format!("a new leader has removed entry {first}"));
            next = entries.last().ok_or_else(replaced)?.position.index.checked_add(1);
            Ok(entries)
        }))
    })
}

pub(crate) fn write_log(
    log: &Reader,
    header: LogHeader,
    selection: Selection,
    out: &mut dyn Write,
) -> io::Result<()> {
    write_header(&header, out)?;
    let mut frame = BytesMut::new();
    for entries in read_batches(log, header.select(selection)) {
        frame.clear();
        entries?.iter().for_each(|entry| entry.encode(&mut frame));
        write_frame(&frame, out)?;
    }
    Ok(())
}

pub(crate) fn write_header(header: &impl Serialize, out: &mut dyn Write) -> io::Result<()> {
    write_frame(&serde_json::to_vec(header)?, out)
}

fn write_frame(bytes: &[u8], out: &mut dyn Write) -> io::Result<()> {
    out.write_all(&u32::try_from(bytes.len()).map_err(io::Error::other)?.to_le_bytes())?;
    out.write_all(bytes)
}

/// Returns the next frame, or `None` at the end.
#[cfg(feature = "cli")]
pub(crate) fn read_frame(input: &mut impl io::BufRead) -> io::Result<Option<Vec<u8>>> {
    use io::Read;

    if input.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let (mut length, mut frame) = ([0; 4], Vec::new());
    input.read_exact(&mut length)?;
    let length = u64::from(u32::from_le_bytes(length));
    if (input.take(length).read_to_end(&mut frame)? as u64) < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(frame))
}
