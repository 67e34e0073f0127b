//! One file with the records of a simulated run. The simulator writes it, and `little-raft play` reads it.
//!
//! The files in a data directory wouldn't do: they have only the replica's own clocks, and the simulator sets those wrong on purpose.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use bytes::{Buf, BufMut, Bytes};

use super::PlayError;
use super::playback::{Part, Record};

/// The file begins with this. All parts follow, each with the number of its record.
const HEAD: &str = concat!("a run of littleraft-sim ", env!("CARGO_PKG_VERSION"), "\n");

/// Writes the records of a run to a file.
///
/// # Errors
/// If the file can't be written.
pub fn write(path: &Path, records: &[Record]) -> io::Result<()> {
    let mut file = Vec::from(HEAD);
    for (number, record) in (0..).zip(records) {
        for part in &record.parts {
            file.put_u32_le(number);
            file.put_u8(part.begins_piece.into());
            file.put_i64_le(part.ahead);
            file.put_u32_le(part.bytes.len() as u32);
            file.put_slice(&part.bytes);
        }
    }
    fs::write(path, file)
}

/// Reads the records of a run from a file.
///
/// # Errors
/// If the file can't be read, is cut short, or wasn't written by this version of the simulator.
pub fn read(path: &Path) -> Result<Vec<Record>, PlayError> {
    let records = fs::read(path).and_then(|file| {
        let text = "it is no whole file of this version of the simulator";
        let records = decode(file.into(), &path.to_string_lossy());
        records.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, text))
    });
    records.map_err(|error| PlayError::Unreadable {
        dir: path.into(),
        error,
    })
}

fn decode(file: Bytes, name: &str) -> Option<Vec<Record>> {
    let mut rest = file.slice_ref(file.strip_prefix(HEAD.as_bytes())?);
    let mut records = BTreeMap::new();
    while !rest.is_empty() {
        let record = records.entry(rest.try_get_u32_le().ok()?);
        let begins_piece = rest.try_get_u8().ok()? != 0;
        let ahead = rest.try_get_i64_le().ok()?;
        let length = rest.try_get_u32_le().ok()? as usize;
        let bytes = (length <= rest.len()).then(|| rest.split_to(length))?;
        record.or_insert_with(|| Record::new(name)).add(Part {
            begins_piece,
            bytes,
            ahead,
        });
    }
    Some(records.into_values().collect())
}
