//! Message framing. `FORMAT.md` specifies the format.

use std::io::{ErrorKind, Read};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use littleraft_core::{Codec, Message};

use crate::{Options, Reason};

/// The size of a frame's header: length and checksum.
pub(crate) const HEADER_BYTES: usize = 8;

/// The size of the buffer for small frames. A single read can return several frames.
const CHUNK_BYTES: usize = 64 << 10;
/// The size at which a partially received frame gets a dedicated buffer, to avoid another copy.
const LARGE_BYTES: usize = 16 << 10;

/// Encodes a message as a frame.
pub(crate) fn encode(message: &Message) -> Bytes {
    frame(message.bytes(), |out| message.encode(out))
}

/// Returns a frame with an empty payload.
pub(crate) fn keepalive() -> Bytes {
    frame(0, |_| {})
}

fn frame(payload_bytes: usize, put: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::with_capacity(HEADER_BYTES + payload_bytes);
    out.resize(HEADER_BYTES, 0);
    put(&mut out);
    let length =
        u32::try_from(out.len() - HEADER_BYTES).expect("payload should be smaller than 4 GiB");
    out[..4].copy_from_slice(&length.to_le_bytes());
    let checksum = checksum(&out[HEADER_BYTES..]);
    out[4..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    out.freeze()
}

/// Returns the checksum of a frame's length and payload.
fn checksum(payload: &[u8]) -> u32 {
    let length = (payload.len() as u32).to_le_bytes();
    crc32c::crc32c_append(crc32c::crc32c(&length), payload)
}

/// The reason why a stream yields no more frames.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The stream was closed or failed, without a protocol violation.
    Closed,
    /// The remote side violated the protocol.
    Fault(Reason),
}

#[derive(Clone, Copy)]
struct Header {
    length: usize,
    checksum: u32,
}

/// Splits a stream into frames.
///
/// Each payload has its own allocation, so that a long-lived entry does not keep neighbouring
/// frames in memory.
pub(crate) struct Frames {
    chunk: Box<[u8]>,
    /// Invariant: `start <= end <= chunk.len()`. `chunk[start..end]` has been read but not
    /// consumed.
    start: usize,
    end: usize,
    limit: usize,
    grace: Duration,
    bytes_per_second: u32,
    /// The time at which the reader started waiting for the rest of the current frame.
    started_at: Option<Instant>,
}

impl Frames {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            chunk: vec![0; CHUNK_BYTES].into_boxed_slice(),
            start: 0,
            end: 0,
            limit: options.max_frame_bytes,
            grace: options.frame_timeout,
            bytes_per_second: options.min_frame_bytes_per_second.max(1),
            started_at: None,
        }
    }

    /// Returns the payload of the next frame. If a read from `source` times out, the frame's
    /// transfer rate is checked.
    pub(crate) fn next(&mut self, source: &mut impl Read) -> Result<Bytes, End> {
        loop {
            let header = self.header()?;
            match header {
                Some(header) if self.buffered() >= HEADER_BYTES + header.length => {
                    return self.take(header);
                }
                Some(header) if header.length >= LARGE_BYTES => {
                    return self.take_large(header, source);
                }
                _ => self.fill(source)?,
            }
        }
    }

    fn buffered(&self) -> usize {
        self.end - self.start
    }

    fn header(&self) -> Result<Option<Header>, End> {
        let mut bytes = &self.chunk[self.start..self.end];
        if bytes.len() < HEADER_BYTES {
            return Ok(None);
        }
        let length = bytes.get_u32_le() as usize;
        if length > self.limit {
            return Err(End::Fault(Reason::TooBig {
                bytes: length,
                limit: self.limit,
            }));
        }
        Ok(Some(Header {
            length,
            checksum: bytes.get_u32_le(),
        }))
    }

    fn take(&mut self, header: Header) -> Result<Bytes, End> {
        let from = self.start + HEADER_BYTES;
        let payload = Bytes::copy_from_slice(&self.chunk[from..from + header.length]);
        self.start = from + header.length;
        self.finish(header, payload)
    }

    fn take_large(&mut self, header: Header, source: &mut impl Read) -> Result<Bytes, End> {
        let mut payload = self.chunk[self.start + HEADER_BYTES..self.end].to_vec();
        (self.start, self.end) = (0, 0);
        let mut have = payload.len();
        while have < header.length {
            // The announced length is untrusted, so the buffer grows only as data arrives.
            if have == payload.capacity() {
                let step = have.clamp(CHUNK_BYTES, 1 << 20);
                payload.reserve_exact(step.min(header.length - have));
            }
            if have == payload.len() {
                let room = payload.capacity().min(header.length);
                payload.resize((have + CHUNK_BYTES).min(room), 0);
            }
            self.started_at.get_or_insert_with(Instant::now);
            have += read(source, &mut payload[have..], || self.check_pace(have))?;
            self.check_pace(have)?;
        }
        self.finish(header, Bytes::from(payload))
    }

    fn finish(&mut self, header: Header, payload: Bytes) -> Result<Bytes, End> {
        self.started_at = None;
        if checksum(&payload) == header.checksum {
            Ok(payload)
        } else {
            Err(End::Fault(Reason::Corrupt("checksum mismatch")))
        }
    }

    fn fill(&mut self, source: &mut impl Read) -> Result<(), End> {
        let have = self.buffered();
        self.chunk.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, have);
        if have > 0 {
            self.started_at.get_or_insert_with(Instant::now);
            self.check_pace(have)?;
        }
        let (started_at, grace, pace) = (self.started_at, self.grace, self.bytes_per_second);
        self.end += read(source, &mut self.chunk[have..], || {
            check_pace(started_at, grace, pace, have)
        })?;
        Ok(())
    }

    fn check_pace(&self, have: usize) -> Result<(), End> {
        check_pace(self.started_at, self.grace, self.bytes_per_second, have)
    }
}

fn check_pace(
    started_at: Option<Instant>,
    grace: Duration,
    bytes_per_second: u32,
    have: usize,
) -> Result<(), End> {
    let earned = Duration::from_secs_f64(have as f64 / f64::from(bytes_per_second));
    match started_at {
        Some(started_at) if started_at.elapsed() > grace + earned => {
            Err(End::Fault(Reason::TooSlow))
        }
        _ => Ok(()),
    }
}

/// Reads at least one byte. Whenever `source` times out, `timed_out` decides whether to retry.
fn read(
    source: &mut impl Read,
    room: &mut [u8],
    timed_out: impl Fn() -> Result<(), End>,
) -> Result<usize, End> {
    loop {
        match source.read(room) {
            Ok(0) => return Err(End::Closed),
            Ok(count) => return Ok(count),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                timed_out()?;
            }
            Err(_) => return Err(End::Closed),
        }
    }
}
