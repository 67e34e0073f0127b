//! Segment headers and batch headers.

use littleraft_core::Identity;
use minicbor::{Decode, Encode};

use crate::error::Corruption;
use crate::fs::File;
use crate::record::Record;

/// The size of a segment header and of a batch header. It is fixed, so that a batch's body can be
/// encoded in place before its header.
pub(crate) const HEADER_BYTES: usize = 96;
/// The alignment of batches in a segment, which speeds up the search for batches in a corrupt
/// segment. It also keeps a header's magic number and checksum in one sector.
pub(crate) const ALIGNMENT: usize = 16;

/// A segment's file.
pub(crate) struct Segment {
    pub(crate) number: u64,
    pub(crate) file: File,
    /// The file's size in bytes, all of which is preallocated.
    pub(crate) bytes: u64,
}

impl Segment {
    pub(crate) fn corruption(&self, offset: u64, reason: impl Into<String>) -> Corruption {
        Corruption::new(self.file.path(), offset, reason)
    }
}

/// The end of the chain of batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Chain {
    /// The number of the next batch.
    #[n(0)]
    pub(crate) next: u64,
    /// The checksum of the bodies of all batches so far.
    #[n(1)]
    pub(crate) checksum: u32,
}

impl Chain {
    /// Returns the end of the chain after another batch with this body.
    pub(crate) fn extended(self, body: &[u8]) -> Self {
        Self {
            next: self.next.wrapping_add(1),
            checksum: crc32c::crc32c_append(self.checksum, body),
        }
    }
}

/// The header of a segment.
#[derive(Encode, Decode)]
pub(crate) struct SegmentHeader {
    #[n(0)]
    pub(crate) directory_id: u64,
    /// The segment's number. Stale data in a recycled file has another one.
    #[n(1)]
    pub(crate) segment: u64,
    /// The offset at which the previous segment ends. Any bytes after it are a torn write.
    #[n(2)]
    pub(crate) previous_end: u64,
    /// The end of the chain when the segment was started.
    #[n(3)]
    pub(crate) chain: Chain,
    /// The length of the segment's file, which never changes once the segment is in use.
    #[n(4)]
    pub(crate) bytes: u64,
}

impl Record for SegmentHeader {
    const KIND: &[u8; 8] = b"LRWALSG\n";
    const PADDED_BYTES: usize = HEADER_BYTES;
}

/// The header of a batch. It has its own checksum, because it proves that the earlier batches were
/// synced even if its body is torn.
#[derive(Encode, Decode)]
pub(crate) struct BatchHeader {
    /// The identity of the log from this batch onward.
    #[n(0)]
    pub(crate) identity: Identity,
    /// The segment's number. Stale data in a recycled file has another one.
    #[n(1)]
    pub(crate) segment: u64,
    /// The end of the chain before this batch.
    #[n(2)]
    pub(crate) chain: Chain,
    /// The length of the body.
    #[n(3)]
    pub(crate) length: u32,
    /// The checksum of the chain after this batch, which verifies the body.
    #[n(4)]
    pub(crate) checksum: u32,
}

impl Record for BatchHeader {
    const KIND: &[u8; 8] = b"LRBATCH\n";
    const PADDED_BYTES: usize = HEADER_BYTES;
}

impl BatchHeader {
    /// Fills in the header at the start of `batch`, which already contains the body. Returns the
    /// new end of the chain.
    pub(crate) fn write(batch: &mut [u8], identity: Identity, segment: u64, chain: Chain) -> Chain {
        let (out, body) = batch.split_at_mut(HEADER_BYTES);
        let extended = chain.extended(body);
        let header = Self {
            identity,
            segment,
            chain,
            length: u32::try_from(body.len()).expect("batch should be smaller than 4 GiB"),
            checksum: extended.checksum,
        };
        out.copy_from_slice(&header.to_record());
        extended
    }
}

pub(crate) fn segment_name(number: u64) -> String {
    format!("{number:016x}.wal")
}

/// Parses the segment number from a file name.
pub(crate) fn segment_number(name: &str) -> Option<u64> {
    file_number(name, ".wal")
}

/// Parses a file name that consists of 16 hex digits and `suffix`.
pub(crate) fn file_number(name: &str, suffix: &str) -> Option<u64> {
    let digits = name.strip_suffix(suffix)?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    (format!("{number:016x}") == digits).then_some(number)
}
