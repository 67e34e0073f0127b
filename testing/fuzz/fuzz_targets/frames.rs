//! Fuzzes the reader of the frames on a connection.

#![no_main]

use std::io::{self, Read};
use std::num::NonZeroU8;

use arbitrary::Arbitrary;
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use littleraft_core::{Codec, Message};
use littleraft_fuzz::{Corruption, Decoded, u32_at, with_allocation_limit};
use littleraft_net::{Options, Reason, fuzzing};

const HEADER_BYTES: usize = 8;
const MAX_AMPLIFICATION: usize = 4;
/// The size of a connection's read buffer, doubled to allow for a partially received frame.
const SLACK_BYTES: usize = 256 << 10;

#[derive(Arbitrary, Debug)]
struct Connection {
    max_read_bytes: Option<NonZeroU8>,
    messages: Vec<Decoded<Message>>,
    corruption: Corruption,
}

fuzz_target!(|connection: Connection| run(&connection));

fn run(connection: &Connection) {
    let messages = connection.messages.iter().flat_map(|message| &message.0);
    let mut stream: Vec<u8> = messages.clone().flat_map(fuzzing::frame).collect();
    let payloads = read_frames(&stream, connection).expect("valid frames should decode");
    assert_eq!(payloads, messages.map(Codec::to_bytes).collect::<Vec<_>>());

    connection.corruption.apply(&mut stream, forge_frames);
    drop(read_frames(&stream, connection));
}

fn read_frames(stream: &[u8], connection: &Connection) -> Result<Vec<Bytes>, Reason> {
    let max_bytes = connection.max_read_bytes;
    let mut socket =
        ShortReads { stream, max_bytes: max_bytes.map_or(u64::MAX, |bytes| bytes.get().into()) };
    let limit = MAX_AMPLIFICATION * stream.len() + SLACK_BYTES;
    with_allocation_limit(limit, || fuzzing::frames(&mut socket, &Options::default()))
}

/// Recomputes the checksum of each complete frame.
fn forge_frames(mut stream: &mut [u8]) {
    loop {
        let length = HEADER_BYTES + u32_at(stream, 0) as usize;
        let Some((frame, rest)) = stream.split_at_mut_checked(length) else {
            return;
        };
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&frame[..4]), &frame[HEADER_BYTES..]);
        frame[4..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
        stream = rest;
    }
}

/// A reader that returns few bytes at a time, like a socket.
struct ShortReads<'a> {
    stream: &'a [u8],
    max_bytes: u64,
}

impl Read for ShortReads<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.by_ref().take(self.max_bytes).read(buffer)
    }
}
