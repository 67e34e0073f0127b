//! The store's checkpoint, which records how much of the log the file contains.

use bytes::Bytes;
use littleraft::raw::{LibraryState, LogId};

use super::registry::Registry;

/// The current file format version.
pub const FORMAT: u32 = 2;
/// The compaction revision before the first compaction. It is negative because, as in etcd, even
/// revision 0 can be compacted once.
pub const NEVER_COMPACTED: i64 = -1;

/// The store's log position and metadata, written atomically with the records.
#[derive(Clone, Debug, PartialEq)]
pub struct Checkpoint {
    /// The last log entry that the store has applied.
    pub position: LogId,
    /// State that the library needs after a restart.
    pub library: LibraryState,
    /// The latest revision.
    pub revision: i64,
    /// The compaction revision. Reads below it are rejected.
    pub compacted: i64,
    /// A running checksum of all writes, which is the same on every replica at a given revision.
    pub digest: u32,
    /// The members, leases, users and roles, which are stored in a separate record.
    pub registry: Registry,
}

impl Default for Checkpoint {
    /// Returns the checkpoint of an empty store, which is at revision 1 as in etcd.
    fn default() -> Self {
        Self {
            position: LogId::default(),
            library: LibraryState::default(),
            revision: 1,
            compacted: NEVER_COMPACTED,
            digest: 0,
            registry: Registry::default(),
        }
    }
}

impl Checkpoint {
    /// Encodes the format version, the fields and their CRC-32C. Integers are little-endian.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + self.library.0.len());
        out.extend_from_slice(&FORMAT.to_le_bytes());
        out.extend_from_slice(&self.position.index.to_le_bytes());
        out.extend_from_slice(&self.position.term.to_le_bytes());
        out.extend_from_slice(&self.revision.to_le_bytes());
        out.extend_from_slice(&self.compacted.to_le_bytes());
        out.extend_from_slice(&self.digest.to_le_bytes());
        out.extend_from_slice(&self.library.0);
        out.extend_from_slice(&crc32c::crc32c(&out).to_le_bytes());
        out
    }

    /// Decodes the output of [`encode`](Self::encode). Returns `None` if the input is invalid.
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
        let (digest, library) = body.split_first_chunk::<4>()?;
        Some(Self {
            position: LogId::new(u64::from_le_bytes(*index), u64::from_le_bytes(*term)),
            library: LibraryState(Bytes::copy_from_slice(library)),
            revision: i64::from_le_bytes(*revision),
            compacted: i64::from_le_bytes(*compacted),
            digest: u32::from_le_bytes(*digest),
            registry: Registry::default(),
        })
    }

    /// Returns the format version of an encoded checkpoint, which may be newer than the supported
    /// one.
    pub fn format(stored: &[u8]) -> Option<u32> {
        stored.first_chunk::<4>().map(|format| u32::from_le_bytes(*format))
    }
}
