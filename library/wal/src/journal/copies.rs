//! The payload of a journal's entry, which is a sequence of copies:
//!
//! ```text
//! log u64 | segment u64 | offset u64 | length u32 | batch, with its padding
//! ```

use bytes::{Buf, BufMut};

use crate::manifest::LogOffset;

/// A batch, and its place in a log.
#[derive(Clone, Copy)]
pub(super) struct BatchCopy<'a> {
    /// The number in the log's mark.
    pub(super) log: u64,
    pub(super) at: LogOffset,
    pub(super) bytes: &'a [u8],
}

impl<'a> BatchCopy<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.log);
        out.put_u64_le(self.at.segment);
        out.put_u64_le(self.at.offset);
        out.put_u32_le(self.bytes.len().try_into().expect("batch should be smaller than 4 GiB"));
        out.put_slice(self.bytes);
    }

    /// Decodes the copy at the front of `input`.
    pub(super) fn decode(input: &mut &'a [u8]) -> Option<Self> {
        let log = input.try_get_u64_le().ok()?;
        let segment = input.try_get_u64_le().ok()?;
        let offset = input.try_get_u64_le().ok()?;
        let length = input.try_get_u32_le().ok()?;
        offset.checked_add(length.into())?;
        let bytes = input.split_off(..length as usize)?;
        Some(Self { log, at: LogOffset { segment, offset }, bytes })
    }
}
