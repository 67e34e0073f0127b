//! The checksummed record, in which all metadata is stored: the identity, the manifest, and the
//! headers of segments, batches and snapshots.
//!
//! ```text
//! kind [u8; 8] | version u32 | checksum u32 | length u32 | value (CBOR) | zero padding
//! ```
//!
//! The length counts the value and the padding, and the checksum covers the version and everything
//! after itself.

use std::path::Path;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use littleraft_core::{Codec, DecodeError};

use crate::error::{Corruption, Error};
use crate::{FORMAT_VERSION, READABLE_VERSIONS};

/// The size of the fields before the value.
const PREFIX_BYTES: usize = 20;
/// The offset of the version.
const VERSION_AT: usize = 8;
/// The offset of the first byte after the checksum.
const CHECKED_FROM: usize = 16;

/// The reason why some bytes are not a record of the expected kind.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidRecord {
    #[error("invalid magic number")]
    Kind,
    #[error("unexpected version {0}")]
    Version(u32),
    #[error("the record is truncated")]
    Length,
    #[error("checksum mismatch")]
    Checksum,
    #[error(transparent)]
    Value(#[from] DecodeError),
}

impl InvalidRecord {
    /// Returns the error for a record at `offset` in `file`.
    pub(crate) fn at(self, file: &Path, offset: u64) -> Error {
        match self {
            Self::Value(source) => Error::UnknownFormat { file: file.into(), offset, source },
            _ => Corruption::new(file, offset, self.to_string()).into(),
        }
    }
}

/// A value that is stored as a record.
pub(crate) trait Record: Codec {
    /// The magic number at the start of the record.
    const KIND: &[u8; 8];
    /// The size to which the record is padded, if it has a fixed place in a file.
    const PADDED_BYTES: usize = 0;

    fn to_record(&self) -> BytesMut {
        let mut record = BytesMut::with_capacity(Self::PADDED_BYTES);
        record.put_bytes(0, PREFIX_BYTES);
        self.encode(&mut record);
        record.resize(record.len().max(Self::PADDED_BYTES), 0);

        let length = (record.len() - PREFIX_BYTES) as u32;
        (&mut record[CHECKED_FROM..]).put_u32_le(length);
        let checksum = versioned_checksum(FORMAT_VERSION, &record[CHECKED_FROM..]);
        let mut prefix = &mut record[..CHECKED_FROM];
        prefix.put_slice(Self::KIND);
        prefix.put_u32_le(FORMAT_VERSION);
        prefix.put_u32_le(checksum);
        record
    }

    /// Like [`from_record`](Self::from_record), for the `bytes` at `offset` in `file`.
    fn read(bytes: &[u8], file: &Path, offset: u64) -> Result<Self, Error> {
        Self::from_record(bytes).map_err(|invalid| invalid.at(file, offset))
    }

    /// Verifies and decodes the record at the start of `bytes`.
    fn from_record(bytes: &[u8]) -> Result<Self, InvalidRecord> {
        let mut rest = bytes.strip_prefix(Self::KIND).ok_or(InvalidRecord::Kind)?;
        if bytes.len() < PREFIX_BYTES {
            return Err(InvalidRecord::Length);
        }
        let version = rest.get_u32_le();
        let checksum = rest.get_u32_le();
        let length = rest.get_u32_le();
        let value = rest.get(..length as usize);
        let checked = value.map(|value| &bytes[CHECKED_FROM..PREFIX_BYTES + value.len()]);
        let checksummed_version = READABLE_VERSIONS.into_iter().find(|version| {
            checked.is_some_and(|bytes| versioned_checksum(*version, bytes) == checksum)
        });
        // Another version may have another layout. If the checksum is valid for a readable version,
        // however, the version field is corrupt.
        if !READABLE_VERSIONS.contains(&version) && checksummed_version.is_none() {
            return Err(InvalidRecord::Version(version));
        }
        let value = value.ok_or(InvalidRecord::Length)?;
        if checksummed_version != Some(version) {
            return Err(InvalidRecord::Checksum);
        }
        Ok(Self::decode(&mut Bytes::copy_from_slice(value))?)
    }
}

/// Returns whether the record at the start of `bytes` has format 12. It verifies nothing.
pub(crate) fn has_format_12(bytes: &[u8]) -> bool {
    bytes.get(VERSION_AT..).is_some_and(|rest| rest.starts_with(&12u32.to_le_bytes()))
}

fn versioned_checksum(version: u32, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&version.to_le_bytes()), bytes)
}

#[cfg(test)]
mod tests {
    use minicbor::{Decode, Encode};

    use super::*;

    #[derive(Debug, PartialEq, Encode, Decode)]
    struct Older(#[n(0)] u64);

    #[derive(Debug, PartialEq, Encode, Decode)]
    struct Newer(#[n(0)] u64, #[n(1)] Option<u64>);

    impl Record for Older {
        const KIND: &[u8; 8] = b"EXAMPLE\n";
        const PADDED_BYTES: usize = 48;
    }

    impl Record for Newer {
        const KIND: &[u8; 8] = Older::KIND;
    }

    #[test]
    fn every_changed_or_missing_byte_is_detected() {
        let record = Older(7).to_record();
        assert_eq!(record.len(), Older::PADDED_BYTES);
        assert_eq!(Older::from_record(&record), Ok(Older(7)));
        for at in 0..record.len() {
            assert!(Older::from_record(&record[..at]).is_err(), "{at} bytes");
            let mut corrupt = record.clone();
            corrupt[at] ^= 4;
            assert!(Older::from_record(&corrupt).is_err(), "byte {at}");
        }
    }

    #[test]
    fn optional_field_can_be_added() {
        let older = Older(7).to_record();
        let newer = Newer(7, Some(8)).to_record();
        assert_eq!(Older::from_record(&newer), Ok(Older(7)));
        assert_eq!(Newer::from_record(&older), Ok(Newer(7, None)));
    }
}
