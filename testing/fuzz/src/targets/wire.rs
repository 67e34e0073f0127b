//! Targets for the frames on a connection, and for the handshake that precedes them.

use std::io::{self, Read};

use arbtest::arbitrary::{Result, Unstructured};
use bytes::Bytes;
use littleraft_core::{Codec, Message};
use littleraft_net::Options;
use littleraft_net::fuzzing::{answer, frame, frames, greeting, read_answer, read_greeting};

use crate::memory::within;
use crate::mutate::{mutate, number_at, put_checksum};
use crate::values::{list, message, number};

const HEADER_BYTES: usize = 8;
/// The size of a connection's read buffer, doubled to allow for a partially received frame.
const SLACK_BYTES: usize = 256 << 10;
const MAX_AMPLIFICATION: usize = 4;

pub fn run_frames(u: &mut Unstructured<'_>) -> Result<()> {
    let messages = list(u, message)?;
    let whole: Vec<Bytes> = messages.iter().map(frame).collect();
    let whole = whole.concat();
    let read = read_all(&mut ShortReads::new(u, &whole)?, whole.len())
        .expect("valid frames should decode");
    let read: Vec<Message> = read
        .into_iter()
        .map(|payload| Message::from_bytes(payload).expect("valid message should decode"))
        .collect();
    assert_eq!(read, messages);
    let mut damaged = whole;
    mutate(u, &mut damaged)?;
    if u.arbitrary()? {
        fix(&mut damaged);
    }
    drop(read_all(&mut ShortReads::new(u, &damaged)?, damaged.len()));
    Ok(())
}

fn read_all(
    source: &mut ShortReads<'_>,
    bytes: usize,
) -> std::result::Result<Vec<Bytes>, littleraft_net::Reason> {
    let bound = MAX_AMPLIFICATION * bytes + SLACK_BYTES;
    within(bound, || frames(source, &Options::default()))
}

/// Recomputes the checksum of each frame, stopping at the first length field that cannot be read.
fn fix(bytes: &mut [u8]) {
    let mut at = 0;
    while at + HEADER_BYTES <= bytes.len() {
        let length = number_at(bytes, at) as usize;
        let end = at.saturating_add(HEADER_BYTES).saturating_add(length);
        let Some(payload) = bytes.get(at + HEADER_BYTES..end) else {
            return;
        };
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&bytes[at..at + 4]), payload);
        bytes[at + 4..at + HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
        at = end;
    }
}

/// A reader that returns chunks of arbitrary size, like a socket.
struct ShortReads<'a> {
    rest: &'a [u8],
    pieces: Vec<u16>,
    next: usize,
}

impl<'a> ShortReads<'a> {
    fn new(u: &mut Unstructured<'_>, rest: &'a [u8]) -> Result<Self> {
        let pieces = list(u, |u| u.int_in_range(1..=200))?;
        Ok(Self {
            rest,
            pieces,
            next: 0,
        })
    }
}

impl Read for ShortReads<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let piece = match self.pieces.get(self.next % self.pieces.len().max(1)) {
            Some(piece) => usize::from(*piece),
            None => usize::MAX,
        };
        self.next += 1;
        let count = piece.min(self.rest.len()).min(buffer.len());
        let (now, later) = self.rest.split_at(count);
        buffer[..count].copy_from_slice(now);
        self.rest = later;
        Ok(count)
    }
}

pub fn run_handshake(u: &mut Unstructured<'_>) -> Result<()> {
    let who = number(u)?;
    let mut greeting = greeting(who).to_vec();
    assert_eq!(read_greeting(&greeting), Ok(who));
    let text = u.arbitrary::<String>()?;
    let said = if u.arbitrary()? { Ok(who) } else { Err(text) };
    let mut answer = answer(said.clone()).to_vec();
    let read = read_answer(&answer).expect("valid handshake should decode");
    assert_eq!(read.is_ok(), said.is_ok());
    for bytes in [&mut greeting, &mut answer] {
        mutate(u, bytes)?;
        if u.arbitrary()? {
            fix_handshake(bytes);
        }
        let bound = MAX_AMPLIFICATION * bytes.len() + SLACK_BYTES;
        within(bound, || {
            drop(read_greeting(bytes));
            drop(read_answer(bytes));
        });
    }
    Ok(())
}

/// Recomputes the length and the checksum of a handshake message.
fn fix_handshake(bytes: &mut [u8]) {
    let Some(rest) = bytes.len().checked_sub(8).filter(|rest| *rest >= 4) else {
        return;
    };
    bytes[6..8].copy_from_slice(&(rest as u16).to_le_bytes());
    let end = bytes.len() - 4;
    put_checksum(bytes, end, 0..end);
}
