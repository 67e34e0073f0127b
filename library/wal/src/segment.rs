//! Segment headers and batch headers.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};

use crate::FORMAT_VERSION;
use crate::disk::DiskFile;

const SEGMENT_MAGIC: &[u8; 8] = b"LRWALSG\n";
const BATCH_MAGIC: u32 = 0x4254_4c52;

pub(crate) const SEGMENT_HEADER_BYTES: usize = 64;
pub(crate) const BATCH_HEADER_BYTES: usize = 40;
/// The alignment of batches in a segment, which speeds up the search for batches in a corrupt
/// segment.
pub(crate) const ALIGNMENT: usize = 8;

/// A segment's file.
pub(crate) struct Segment {
    pub(crate) number: u64,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
    /// The file's size in bytes, all of which is preallocated.
    pub(crate) bytes: u64,
}

/// The end of the chain of batches, after the last synced batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Chain {
    /// The number of the next batch.
    pub(crate) next: u64,
    /// The checksum of the last batch's header.
    pub(crate) checksum: u32,
}

/// The header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) identity: u64,
    /// The offset at which the previous segment ends. Any bytes after it are a torn write.
    pub(crate) previous_end: u64,
    /// The end of the chain when the segment was started.
    pub(crate) chain: Chain,
    /// The length of the segment's file, which never changes once the segment is in use.
    pub(crate) bytes: u64,
}

/// The header of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchHeader {
    pub(crate) identity: u64,
    pub(crate) number: u64,
    pub(crate) length: u32,
    pub(crate) body_checksum: u32,
    pub(crate) previous: u32,
    /// Whether the body begins with the state of the log.
    pub(crate) opening: bool,
    /// The checksum of this header. It covers all fields above.
    pub(crate) checksum: u32,
}

/// The result of parsing the first bytes of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderState {
    InUse(SegmentHeader),
    /// The bytes are zeros, stale data in a recycled file, or a torn or corrupt header.
    Unused,
    Newer(u32),
}

/// Returns the id that marks data as belonging to a segment. Stale data in a recycled file has a
/// different id, so it always fails validation.
pub(crate) fn segment_identity(directory_id: u64, number: u64) -> u64 {
    // The splitmix64 finalizer, which is a bijection.
    let mut mixed = directory_id ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

pub(crate) fn segment_name(number: u64) -> String {
    format!("{number:016x}.log")
}

pub(crate) fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(segment_name(number))
}

/// Parses the segment number from a file name.
pub(crate) fn segment_number(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".log")?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    (segment_name(number) == name).then_some(number)
}

/// Returns the on-disk size of a batch with a body of `length` bytes.
pub(crate) fn batch_bytes(length: usize) -> usize {
    (BATCH_HEADER_BYTES + length).next_multiple_of(ALIGNMENT)
}

impl SegmentHeader {
    pub(crate) fn to_bytes(self) -> [u8; SEGMENT_HEADER_BYTES] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES];
        let mut out = &mut bytes[..];
        out.put_slice(SEGMENT_MAGIC);
        out.put_u32_le(FORMAT_VERSION);
        out.put_u32_le(0);
        out.put_u64_le(self.identity);
        out.put_u64_le(self.previous_end);
        out.put_u64_le(self.chain.next);
        out.put_u32_le(self.chain.checksum);
        out.put_u64_le(self.bytes);
        let checksum = crc32c::crc32c(&bytes[16..]);
        bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    pub(crate) fn parse(mut bytes: &[u8], identity: u64) -> HeaderState {
        if bytes.len() < SEGMENT_HEADER_BYTES || &bytes[..8] != SEGMENT_MAGIC {
            return HeaderState::Unused;
        }
        let sum = crc32c::crc32c(&bytes[16..SEGMENT_HEADER_BYTES]);
        bytes.advance(8);
        let (version, checksum) = (bytes.get_u32_le(), bytes.get_u32_le());
        let header = Self {
            identity: bytes.get_u64_le(),
            previous_end: bytes.get_u64_le(),
            chain: Chain {
                next: bytes.get_u64_le(),
                checksum: bytes.get_u32_le(),
            },
            bytes: bytes.get_u64_le(),
        };
        if checksum != sum || header.identity != identity {
            HeaderState::Unused
        } else if version > FORMAT_VERSION {
            HeaderState::Newer(version)
        } else if version == FORMAT_VERSION {
            HeaderState::InUse(header)
        } else {
            HeaderState::Unused
        }
    }
}

impl BatchHeader {
    /// Writes the header into the first `BATCH_HEADER_BYTES` of `out`, and returns the header's
    /// checksum. The rest of `out` must already contain the body.
    pub(crate) fn write(out: &mut [u8], identity: u64, chain: Chain, opening: bool) -> u32 {
        let (mut header, body) = out.split_at_mut(BATCH_HEADER_BYTES);
        let length = u32::try_from(body.len()).expect("batch should be smaller than 4 GiB");
        let mut rest = BytesMut::with_capacity(BATCH_HEADER_BYTES - 8);
        rest.put_u64_le(identity);
        rest.put_u64_le(chain.next);
        rest.put_u32_le(length);
        rest.put_u32_le(crc32c::crc32c(body));
        rest.put_u32_le(chain.checksum);
        rest.put_u32_le(u32::from(opening));
        let checksum = crc32c::crc32c(&rest);
        header.put_u32_le(BATCH_MAGIC);
        header.put_u32_le(checksum);
        header.put_slice(&rest);
        checksum
    }

    /// Parses the header at the start of `bytes`. Returns `None` unless it is intact and belongs to
    /// this segment.
    pub(crate) fn parse(mut bytes: &[u8], identity: u64) -> Option<Self> {
        if bytes.len() < BATCH_HEADER_BYTES || bytes.get_u32_le() != BATCH_MAGIC {
            return None;
        }
        let checksum = bytes.get_u32_le();
        if crc32c::crc32c(&bytes[..BATCH_HEADER_BYTES - 8]) != checksum {
            return None;
        }
        let header = Self {
            identity: bytes.get_u64_le(),
            number: bytes.get_u64_le(),
            length: bytes.get_u32_le(),
            body_checksum: bytes.get_u32_le(),
            previous: bytes.get_u32_le(),
            opening: match bytes.get_u32_le() {
                0 => false,
                1 => true,
                _ => return None,
            },
            checksum,
        };
        (header.identity == identity).then_some(header)
    }

    /// Returns whether `bytes` looks like the start of a torn batch of this segment. An intact
    /// header from another segment does not count, because it is stale data in a recycled file.
    pub(crate) fn looks_like_torn_batch(bytes: &[u8], identity: u64) -> bool {
        let is_valid = |mut named: &[u8]| Self::parse(bytes, named.get_u64_le()).is_some();
        let is_leftover = || bytes.get(8..16).is_some_and(is_valid);
        Self::names_segment(bytes, identity)
            || bytes.starts_with(&BATCH_MAGIC.to_le_bytes()) && !is_leftover()
    }

    /// Returns whether the batch header in `bytes`, intact or not, carries this segment's id.
    pub(crate) fn names_segment(bytes: &[u8], identity: u64) -> bool {
        let named = bytes.get(8..16);
        named.is_some_and(|named| named == identity.to_le_bytes())
    }
}
