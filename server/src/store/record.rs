//! One version of a key, in memory and on disk.

use std::fmt;

use bytes::Bytes;
use littleraft_api::mvccpb::KeyValue;

/// The revision of one write: the store revision and the write's position within its request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// Incremented by each request that writes.
    pub main: i64,
    /// The zero-based position of the write within its request.
    pub sub: u32,
}

impl Revision {
    /// Returns the first revision after this one.
    pub fn next(self) -> Self {
        match self.sub.checked_add(1) {
            Some(sub) => Self { sub, ..self },
            None => Self { main: self.main + 1, sub: 0 },
        }
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.main, self.sub)
    }
}

/// One version of a key. A deletion is recorded as a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key.
    pub key: Bytes,
    /// The value; empty in a tombstone.
    pub value: Bytes,
    /// The revision at which the key was last created; 0 in a tombstone.
    pub create: i64,
    /// The number of writes since the key was created; 0 in a tombstone.
    pub version: i64,
    /// The attached lease, or 0.
    pub lease: i64,
}

/// The size of an encoded record, excluding its key and value.
pub const HEADER_BYTES: usize = 4 + 8 + 8 + 8 + 4;

impl Record {
    /// Creates a tombstone.
    pub fn tombstone(key: Bytes) -> Self {
        Self { key, value: Bytes::new(), create: 0, version: 0, lease: 0 }
    }

    /// Returns whether this record is a tombstone.
    pub fn is_tombstone(&self) -> bool {
        self.version == 0
    }

    /// Returns the size of the record for quota purposes.
    pub fn bytes(&self) -> usize {
        HEADER_BYTES + self.key.len() + self.value.len()
    }

    /// Converts the record to the `KeyValue` message that clients receive.
    pub fn into_key_value(self, revision: Revision) -> KeyValue {
        KeyValue {
            key: self.key,
            create_revision: self.create,
            mod_revision: revision.main,
            version: self.version,
            value: self.value,
            lease: self.lease,
        }
    }

    /// Appends the encoded record to `out`: checksum, create revision, version, lease, key length,
    /// key and value. The checksum is the CRC-32C of the revision and the remaining fields.
    /// Integers are little-endian.
    pub fn encode(&self, revision: Revision, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&self.create.to_le_bytes());
        out.extend_from_slice(&self.version.to_le_bytes());
        out.extend_from_slice(&self.lease.to_le_bytes());
        let key_length = u32::try_from(self.key.len()).expect("key should be smaller than 4 GiB");
        out.extend_from_slice(&key_length.to_le_bytes());
        out.extend_from_slice(&self.key);
        out.extend_from_slice(&self.value);
        let checksum = checksum(revision, &out[start + 4..]);
        out[start..start + 4].copy_from_slice(&checksum.to_le_bytes());
    }

    /// Returns the key of an encoded record without verifying it, or an empty slice if the key
    /// length is invalid.
    pub(super) fn unverified_key(stored: &[u8]) -> &[u8] {
        let parts = stored.get(HEADER_BYTES - 4..).and_then(<[u8]>::split_first_chunk);
        parts
            .and_then(|(length, rest)| rest.get(..u32::from_le_bytes(*length) as usize))
            .unwrap_or_default()
    }

    /// Decodes the output of [`encode`](Self::encode). Returns `None` if the input is invalid or
    /// belongs to a different revision.
    pub fn decode(revision: Revision, stored: &[u8]) -> Option<Self> {
        let (expected, rest) = stored.split_first_chunk::<4>()?;
        if checksum(revision, rest) != u32::from_le_bytes(*expected) {
            return None;
        }
        let (create, rest) = rest.split_first_chunk::<8>()?;
        let (version, rest) = rest.split_first_chunk::<8>()?;
        let (lease, rest) = rest.split_first_chunk::<8>()?;
        let (key_length, rest) = rest.split_first_chunk::<4>()?;
        let (key, value) = rest.split_at_checked(u32::from_le_bytes(*key_length) as usize)?;
        Some(Self {
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(value),
            create: i64::from_le_bytes(*create),
            version: i64::from_le_bytes(*version),
            lease: i64::from_le_bytes(*lease),
        })
    }
}

/// Returns the checksum of a record. It includes the revision, so that a misplaced record is
/// detected.
fn checksum(revision: Revision, rest: &[u8]) -> u32 {
    let crc = crc32c::crc32c(&revision.main.to_le_bytes());
    let crc = crc32c::crc32c_append(crc, &revision.sub.to_le_bytes());
    crc32c::crc32c_append(crc, rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_detects_any_bit_flip() {
        let revision = Revision { main: 7, sub: 2 };
        let record = Record {
            key: Bytes::from_static(b"key"),
            value: Bytes::from_static(b"value"),
            create: 3,
            version: 4,
            lease: 5,
        };
        let mut stored = Vec::new();
        record.encode(revision, &mut stored);
        assert_eq!(Record::decode(revision, &stored), Some(record));
        for bit in 0..stored.len() * 8 {
            let mut corrupt = stored.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Record::decode(revision, &corrupt), None, "bit {bit}");
        }
        for length in 0..stored.len() {
            assert_eq!(Record::decode(revision, &stored[..length]), None);
        }
        assert_eq!(Record::decode(Revision { main: 8, sub: 2 }, &stored), None);
    }
}
