//! A file format for the recordings of a simulated run. The simulator writes this format, and
//! `little-raft replay` reads it.
//!
//! The recordings in a data directory cannot be used for this purpose, because their timestamps
//! come from each replica's own clocks, which the simulator deliberately skews.

use std::path::Path;
use std::{fs, io};

use bytes::{Bytes, BytesMut};
use little_raft_core::Codec;

use super::PlayError;
use super::playback::{Part, Record};

/// The file header. It is followed by a list of recordings, each a list of chunks.
const HEAD: &str = concat!("a run of littleraft-sim ", env!("CARGO_PKG_VERSION"), "\n");

/// The fields of a [`Part`]. The codec has no signed numbers, so `ahead` is stored as a `u64` with
/// the same bits.
type StoredPart = (bool, u64, Bytes);

/// Writes the recordings of a run to a file.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub fn write(path: &Path, records: &[Record]) -> io::Result<()> {
    let store = |part: &Part| (part.begins_chunk, part.ahead as u64, part.bytes.clone());
    let stored: Vec<Vec<StoredPart>> = records
        .iter()
        .map(|record| record.parts.iter().map(store).collect())
        .collect();
    let mut file = BytesMut::from(HEAD);
    stored.encode(&mut file);
    fs::write(path, file)
}

/// Reads the recordings of a run from a file.
///
/// # Errors
///
/// Fails if the file cannot be read, is truncated, or was written by a different version of the
/// simulator.
pub fn read(path: &Path) -> Result<Vec<Record>, PlayError> {
    let records = fs::read(path).and_then(|file| {
        let text = "the file is truncated, or was not written by this version of the simulator";
        let records = decode(file.into(), &path.to_string_lossy());
        records.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, text))
    });
    records.map_err(|error| PlayError::Unreadable {
        dir: path.into(),
        error,
    })
}

fn decode(file: Bytes, name: &str) -> Option<Vec<Record>> {
    let rest = file.slice_ref(file.strip_prefix(HEAD.as_bytes())?);
    let stored = Vec::<Vec<StoredPart>>::from_bytes(rest).ok()?;
    let restore = |parts: Vec<StoredPart>| {
        let mut record = Record::new(name);
        for (begins_chunk, ahead, bytes) in parts {
            record.add(Part {
                begins_chunk,
                bytes,
                ahead: ahead as i64,
            });
        }
        record
    };
    Some(stored.into_iter().map(restore).collect())
}
