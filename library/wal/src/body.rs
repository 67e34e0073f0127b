//! The records in a batch's body: the state of the log at the start of a segment, followed by
//! writes.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use littleraft_core::{Codec, DecodeError, Entry, HardState, SnapshotMeta, Write};

use crate::log_state::{LogState, Run, Span};

const OPENING: u8 = 1;
const WRITE: u8 = 2;

/// The size of an entry's frame, which holds its length and a checksum of everything except the
/// payload. The payload has its own checksum.
pub(crate) const FRAME_BYTES: usize = 8;

/// The entries of a large write are indexed in runs of this many bytes, so that reading an entry
/// near the end of the write does not require scanning from the start.
const RUN_BYTES: usize = 64 << 10;

/// One record of a batch.
pub(crate) enum Record {
    /// The state of the log at the start of the segment.
    Opening(LogState),
    /// A write. `runs` holds the locations of its entries, relative to the start of the body.
    Write {
        hard_state: HardState,
        base: Option<SnapshotMeta>,
        entries: Vec<Entry>,
        runs: Vec<Run>,
    },
}

/// The reason why a batch body with a valid checksum cannot be decoded.
pub(crate) enum BadRecord {
    Decode(DecodeError),
    Entry(u64),
}

impl From<DecodeError> for BadRecord {
    fn from(error: DecodeError) -> Self {
        Self::Decode(error)
    }
}

pub(crate) fn encode_opening(log: &LogState, out: &mut BytesMut) {
    out.put_u8(OPENING);
    log.hard_state.encode(out);
    log.base.encode(out);
    log.terms.encode(out);
    log.last.encode(out);
}

/// Encodes the write into `out` and returns the locations of the write's entries. `body` is the
/// offset in `out` at which the batch body starts.
pub(crate) fn encode_write(write: &Write, body: usize, out: &mut BytesMut) -> Vec<Run> {
    out.put_u8(WRITE);
    write.hard_state.encode(out);
    write.base.encode(out);
    (write.entries.len() as u32).encode(out);
    let mut runs = Vec::new();
    for entry in write.entries.iter() {
        let begin = out.len();
        encode_entry(entry, out);
        let (offset, bytes) = (begin - body, out.len() - begin);
        extend(&mut runs, entry.position.index, offset, bytes);
    }
    runs
}

fn extend(runs: &mut Vec<Run>, index: u64, offset: usize, bytes: usize) {
    match runs.last_mut() {
        Some(run) if (run.span.bytes as usize) < RUN_BYTES => {
            run.count += 1;
            run.span.bytes += bytes as u64;
        }
        _ => runs.push(Run {
            first: index,
            count: 1,
            span: Span {
                segment: 0,
                offset: offset as u64,
                bytes: bytes as u64,
            },
        }),
    }
}

fn encode_entry(entry: &Entry, out: &mut BytesMut) {
    let begin = out.len();
    out.put_u64_le(0);
    entry.encode(out);
    let length = out.len() - begin - FRAME_BYTES;
    let fixed = begin + FRAME_BYTES..out.len() - entry.payload.len();
    let checksum = crc32c::crc32c(&out[fixed]);
    out[begin..begin + 4].copy_from_slice(&(length as u32).to_le_bytes());
    out[begin + 4..begin + 8].copy_from_slice(&checksum.to_le_bytes());
}

/// Decodes one framed entry from the front of `input`. Returns `None` if it is incomplete or fails
/// a checksum.
pub(crate) fn decode_entry(input: &mut Bytes) -> Option<Entry> {
    if input.len() < FRAME_BYTES {
        return None;
    }
    let (length, checksum) = (input.get_u32_le() as usize, input.get_u32_le());
    if input.len() < length {
        return None;
    }
    let framed = input.split_to(length);
    let entry = Entry::from_bytes(framed.clone()).ok()?;
    let fixed = &framed[..length - entry.payload.len()];
    let sound = crc32c::crc32c(fixed) == checksum && entry_is_sound(&entry);
    sound.then_some(entry)
}

/// Returns whether the payload matches the entry's checksum.
pub(crate) fn entry_is_sound(entry: &Entry) -> bool {
    crc32c::crc32c(&entry.payload) == entry.checksum
}

/// Decodes one record from the front of `input`, which is the remainder of a body of `total` bytes.
pub(crate) fn decode_record(input: &mut Bytes, total: usize) -> Result<Record, BadRecord> {
    match u8::decode(input)? {
        OPENING => Ok(Record::Opening(LogState {
            hard_state: Codec::decode(input)?,
            base: Codec::decode(input)?,
            terms: Codec::decode(input)?,
            last: Codec::decode(input)?,
            memberships: Vec::new(),
            runs: VecDeque::new(),
        })),
        WRITE => decode_write(input, total),
        other => Err(DecodeError::Invalid(format!("unknown log record {other}")).into()),
    }
}

fn decode_write(input: &mut Bytes, total: usize) -> Result<Record, BadRecord> {
    let hard_state = Codec::decode(input)?;
    let base = Codec::decode(input)?;
    let count = u32::decode(input)?;
    let (mut entries, mut runs) = (Vec::new(), Vec::new());
    for _ in 0..count {
        let offset = total - input.len();
        let entry = decode_entry(input).ok_or(BadRecord::Entry(offset as u64))?;
        let bytes = total - input.len() - offset;
        extend(&mut runs, entry.position.index, offset, bytes);
        entries.push(entry);
    }
    Ok(Record::Write {
        hard_state,
        base,
        entries,
        runs,
    })
}
