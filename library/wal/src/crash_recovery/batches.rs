//! Iterates over the valid batches of a segment, and examines the bytes after them.

use std::ops::Range;

use bytes::Bytes;
use littleraft_core::Identity;

use super::Torn;
use super::verdict::{Evidence, Header, Location, Verdict};
use crate::error::{Error, unless_corrupt};
use crate::fs::IoError;
use crate::record::{Record, has_format_12};
use crate::segment::{ALIGNMENT, BatchHeader, Chain, HEADER_BYTES, Segment};

const WINDOW_BYTES: u64 = 1 << 20;
/// The offset of a segment's first batch.
const FIRST_BATCH: u64 = HEADER_BYTES as u64;

/// A batch that is intact and continues the chain.
pub(super) struct Batch {
    pub(super) offset: u64,
    pub(super) identity: Identity,
    pub(super) body: Bytes,
    pub(super) has_format_12: bool,
}

impl Batch {
    pub(super) fn is_first(&self) -> bool {
        self.offset == FIRST_BATCH
    }

    /// Returns the bytes of the batch's write. The first batch was written together with the
    /// segment header.
    pub(super) fn written_range(&self) -> Range<u64> {
        let start = if self.is_first() { 0 } else { self.offset };
        let length = (HEADER_BYTES + self.body.len()).next_multiple_of(ALIGNMENT);
        start..self.offset + length as u64
    }
}

/// An iterator over the batches of a segment, up to the first one that is invalid.
pub(super) struct Batches<'a> {
    window: Window<'a>,
    owner: Owner,
    /// The chain that the next batch must continue.
    chain: Chain,
    /// The offset of the next batch.
    offset: u64,
    /// The end of this segment according to the next segment's header, if there is one.
    recorded_end: Option<u64>,
}

impl<'a> Batches<'a> {
    pub(super) fn new(
        segment: &'a Segment,
        directory_id: u64,
        chain: Chain,
        recorded_end: Option<u64>,
    ) -> Self {
        Self {
            window: Window::new(segment),
            owner: Owner { directory_id, segment: segment.number },
            chain,
            offset: FIRST_BATCH,
            recorded_end,
        }
    }

    pub(super) fn chain_end(&self) -> Chain {
        self.chain
    }

    /// Continues the chain at the first intact batch header after a corrupt part of this length.
    pub(super) fn skip_corruption(&mut self, bytes: u64) -> Result<(), Error> {
        let from = bytes.next_multiple_of(ALIGNMENT as u64);
        let Some((offset, header)) = self.find_later_batch(from)? else {
            let segment = self.window.segment;
            return Err(segment.corruption(0, "no intact batch follows").into());
        };
        self.offset = offset;
        self.chain = header.chain;
        Ok(())
    }

    /// Examines the bytes at which the iteration has ended, and returns the torn write, if any.
    pub(super) fn check_end(self, is_oldest: bool) -> Result<Option<Torn>, Error> {
        let location = match self.recorded_end {
            Some(end) if self.offset >= end => return Ok(None),
            Some(_) => Location::BeforeRecordedEnd,
            None if is_oldest && self.offset == FIRST_BATCH => Location::StartOfLog,
            None => Location::Tail,
        };
        let offset = self.offset;
        self.examine(location, offset, offset + ALIGNMENT as u64)
    }

    /// Examines a segment that appears to be unused, instead of iterating over it.
    pub(super) fn check_spare(self) -> Result<Option<Torn>, Error> {
        self.examine(Location::Spare, 0, FIRST_BATCH)
    }

    /// Collects the evidence about the invalid write at `start`, and applies the verdict. The
    /// search for a later batch begins at `search_from`.
    fn examine(
        mut self,
        location: Location,
        start: u64,
        search_from: u64,
    ) -> Result<Option<Torn>, Error> {
        let mut evidence = Evidence { location, later_batch: None, header: Header::Absent };
        // Stop reading once corruption is proven, so that an I/O error cannot hide it.
        if !evidence.is_conclusive() {
            let later = self.find_later_batch(search_from)?;
            evidence.later_batch = later.map(|(offset, _)| offset);
        }
        if !evidence.is_conclusive() {
            evidence.header = self.classify_header()?;
        }
        let segment = self.window.segment;
        match evidence.verdict() {
            Verdict::Unused => Ok(None),
            Verdict::Torn => {
                Ok(Some(Torn { file: segment.file.path().to_path_buf(), offset: start }))
            }
            Verdict::Corrupt(proof) => Err(segment.corruption(start, proof.to_string()).into()),
        }
    }

    /// Returns the batch at the current offset and advances, if it is intact and continues the
    /// chain.
    fn read_batch(&mut self) -> Result<Option<Batch>, Error> {
        let file = self.window.segment.file.path();
        let record = self.window.header_at(self.offset)?;
        let has_format_12 = has_format_12(record);
        let header = BatchHeader::read(record, file, self.offset);
        let is_next = |header: &BatchHeader| self.owner.owns(header) && header.chain == self.chain;
        let Some(header) = unless_corrupt(header)?.filter(is_next) else {
            return Ok(None);
        };
        let body_offset = self.offset + HEADER_BYTES as u64;
        let body = self.window.at(body_offset, u64::from(header.length))?;
        let chain = self.chain.extended(body);
        if body.len() != header.length as usize || chain.checksum != header.checksum {
            return Ok(None);
        }
        let batch = Batch {
            offset: self.offset,
            identity: header.identity,
            body: Bytes::copy_from_slice(body),
            has_format_12,
        };
        self.chain = chain;
        self.offset = batch.written_range().end;
        Ok(Some(batch))
    }

    fn classify_header(&mut self) -> Result<Header, IoError> {
        let bytes = self.window.header_at(self.offset)?;
        Ok(match BatchHeader::from_record(bytes) {
            Ok(header) if self.owner.owns(&header) => Header::Intact,
            Ok(_) => Header::Stale,
            Err(_) if bytes.starts_with(BatchHeader::KIND) => Header::Invalid,
            Err(_) => Header::Absent,
        })
    }

    /// Searches the rest of the segment for the intact header of a batch after the next one.
    fn find_later_batch(&mut self, from: u64) -> Result<Option<(u64, BatchHeader)>, IoError> {
        let mut offset = from;
        while offset + HEADER_BYTES as u64 <= self.window.segment.bytes {
            let bytes = self.window.at(offset, WINDOW_BYTES)?;
            let candidates = bytes.windows(HEADER_BYTES).step_by(ALIGNMENT);
            let count = candidates.len();
            for (index, bytes) in candidates.enumerate() {
                let header = self.owner.parse(bytes);
                if let Some(header) = header.filter(|later| later.chain.next > self.chain.next) {
                    return Ok(Some((offset + (index * ALIGNMENT) as u64, header)));
                }
            }
            offset += (count.max(1) * ALIGNMENT) as u64;
        }
        Ok(None)
    }
}

impl Iterator for Batches<'_> {
    type Item = Result<Batch, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.recorded_end.is_some_and(|end| self.offset >= end) {
            return None;
        }
        self.read_batch().transpose()
    }
}

/// The directory and the segment that a valid batch header must name.
#[derive(Clone, Copy)]
struct Owner {
    directory_id: u64,
    segment: u64,
}

impl Owner {
    fn owns(self, header: &BatchHeader) -> bool {
        header.identity.directory_id == self.directory_id && header.segment == self.segment
    }

    /// Returns the batch header in `bytes` if it is intact and belongs to this segment.
    fn parse(self, bytes: &[u8]) -> Option<BatchHeader> {
        // The search calls this for each 16 bytes of unused space.
        if !bytes.starts_with(BatchHeader::KIND) {
            return None;
        }
        let header = BatchHeader::from_record(bytes).ok()?;
        self.owns(&header).then_some(header)
    }
}

/// A sliding read buffer over a segment.
struct Window<'a> {
    segment: &'a Segment,
    start: u64,
    bytes: Vec<u8>,
}

impl<'a> Window<'a> {
    fn new(segment: &'a Segment) -> Self {
        Self { segment, start: 0, bytes: Vec::new() }
    }

    fn header_at(&mut self, offset: u64) -> Result<&[u8], IoError> {
        self.at(offset, HEADER_BYTES as u64)
    }

    /// Returns `length` bytes at `offset`, or fewer at the end of the file. The allocation never
    /// exceeds the file's length.
    fn at(&mut self, offset: u64, length: u64) -> Result<&[u8], IoError> {
        let offset = offset.min(self.segment.bytes);
        let end = (offset + length).min(self.segment.bytes);
        if offset < self.start || end > self.start + self.bytes.len() as u64 {
            let wanted = length.max(WINDOW_BYTES).min(self.segment.bytes - offset);
            self.bytes.resize(wanted as usize, 0);
            let filled = self.segment.file.read_at(&mut self.bytes, offset)?;
            self.bytes.truncate(filled);
            self.start = offset;
        }
        let available = self.bytes.len();
        let from = ((offset - self.start) as usize).min(available);
        let to = ((end - self.start) as usize).min(available);
        Ok(&self.bytes[from..to])
    }
}
