//! The position that the store's file has reached: a record that changes in one transaction with the data.

use bytes::Bytes;
use little_raft::raw::{LibraryState, Position};

use super::registry::Registry;

/// The newest format of the file.
pub const FORMAT: u32 = 2;
/// The value before the first compaction. It is below every revision that can be compacted: even 0 can be, once, as
/// in etcd.
pub const NEVER_COMPACTED: i64 = -1;

/// The position that the store has reached, which is stored in one transaction with the records.
#[derive(Clone, Debug, PartialEq)]
pub struct Point {
    /// The last log entry that the store has applied.
    pub position: Position,
    /// The library's own state, which the library needs after a restart.
    pub library: LibraryState,
    /// The newest revision.
    pub revision: i64,
    /// Reads below this revision are refused.
    pub compacted: i64,
    /// A checksum over all writes ever, the same on every replica at one revision.
    pub history: u32,
    /// What the store keeps beside its keys. It is in a record of its own.
    pub registry: Registry,
}

impl Default for Point {
    /// Returns the point of an empty store. It is at revision 1, as in etcd.
    fn default() -> Self {
        Self {
            position: Position::default(),
            library: LibraryState::default(),
            revision: 1,
            compacted: NEVER_COMPACTED,
            history: 0,
            registry: Registry::default(),
        }
    }
}

impl Point {
    /// Encodes format, fields, and their CRC-32C. Integers are little-endian.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + self.library.0.len());
        out.extend_from_slice(&FORMAT.to_le_bytes());
        out.extend_from_slice(&self.position.index.to_le_bytes());
        out.extend_from_slice(&self.position.term.to_le_bytes());
        out.extend_from_slice(&self.revision.to_le_bytes());
        out.extend_from_slice(&self.compacted.to_le_bytes());
        out.extend_from_slice(&self.history.to_le_bytes());
        out.extend_from_slice(&self.library.0);
        out.extend_from_slice(&crc32c::crc32c(&out).to_le_bytes());
        out
    }

    /// Decodes the output of [`encode`](Self::encode). Returns `None` for anything else.
    pub fn decode(stored: &[u8]) -> Option<Self> {
        let (body, checksum) = stored.split_last_chunk::<4>()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let (_format, body) = body.split_first_chunk::<4>()?;
        let (index, body) = body.split_first_chunk::<8>()?;
        let (term, body) = body.split_first_chunk::<8>()?;
        let (revision, body) = body.split_first_chunk::<8>()?;
        let (compacted, body) = body.split_first_chunk::<8>()?;
        let (history, library) = body.split_first_chunk::<4>()?;
        Some(Self {
            position: Position::new(u64::from_le_bytes(*index), u64::from_le_bytes(*term)),
            library: LibraryState(Bytes::copy_from_slice(library)),
            revision: i64::from_le_bytes(*revision),
            compacted: i64::from_le_bytes(*compacted),
            history: u32::from_le_bytes(*history),
            registry: Registry::default(),
        })
    }

    /// Returns the format of an encoded point, which may be newer than ours.
    pub fn format(stored: &[u8]) -> Option<u32> {
        stored
            .first_chunk::<4>()
            .map(|format| u32::from_le_bytes(*format))
    }
}
