//! The index of the entries in the segments. It is sparse, so that its memory depends on the size
//! of the log, and not on the number of appends.

/// A read scans about this many bytes to find an entry.
pub(crate) const RUN_BYTES: u64 = 64 << 10;

/// A range of bytes in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
}

impl Span {
    pub(crate) fn end(&self) -> u64 {
        self.offset + self.bytes
    }
}

/// The location of consecutive entries, between which there may be headers of writes and batches.
/// After a truncation, `span` may hold more entries than the `count` that are still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) first: u64,
    pub(crate) count: u64,
    pub(crate) span: Span,
    /// The size of the entries in `span`, without those headers.
    pub(crate) entry_bytes: u64,
    /// The number of entries from the first one to the end of its write.
    pub(crate) left_in_write: usize,
    /// The offset at which the batch of the first entry ends.
    pub(crate) batch_end: u64,
    pub(crate) has_format_12: bool,
}

impl Run {
    pub(crate) fn last(&self) -> u64 {
        self.first + self.count - 1
    }

    /// Converts a location that is relative to a batch's body, given the location of that body.
    pub(crate) fn locate(&mut self, segment: u64, body: u64) {
        self.span.segment = segment;
        self.span.offset += body;
        self.batch_end += body;
    }

    /// Extends the run by the `next` entries in the log, and returns whether they are near enough.
    pub(crate) fn absorb(&mut self, next: &Self) -> bool {
        let is_near = (self.span.segment, self.has_format_12)
            == (next.span.segment, next.has_format_12)
            && next.span.end() - self.span.offset <= RUN_BYTES;
        if is_near {
            self.count += next.count;
            self.span.bytes = next.span.end() - self.span.offset;
            self.entry_bytes += next.entry_bytes;
        }
        is_near
    }
}
