//! Fuzzes the handshake at the start of a connection.

#![no_main]

use arbitrary::Arbitrary;
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use littleraft_fuzz::{Corruption, forge_trailing_checksum, with_allocation_limit};
use littleraft_net::fuzzing;

const HEADER_BYTES: usize = 8;
const CHECKSUM_BYTES: usize = 4;
const ALLOCATION_BYTES_MAX: usize = 256 << 10;

#[derive(Arbitrary, Debug)]
struct Handshake {
    endpoint: u64,
    reply: Result<u64, String>,
    corruption: Corruption,
}

fuzz_target!(|handshake: Handshake| run(&handshake));

fn run(handshake: &Handshake) {
    let greeting = fuzzing::greeting(handshake.endpoint);
    assert_eq!(fuzzing::read_greeting(&greeting), Ok(handshake.endpoint));
    read_corrupted(&greeting, &handshake.corruption);

    let reply = fuzzing::reply(handshake.reply.clone());
    let decoded = fuzzing::read_reply(&reply).expect("valid reply should decode");
    assert_eq!(decoded.as_ref().ok(), handshake.reply.as_ref().ok());
    read_corrupted(&reply, &handshake.corruption);
}

fn read_corrupted(message: &Bytes, corruption: &Corruption) {
    let mut bytes = message.to_vec();
    corruption.apply(&mut bytes, forge_message);
    with_allocation_limit(ALLOCATION_BYTES_MAX, || {
        drop(fuzzing::read_greeting(&bytes));
        drop(fuzzing::read_reply(&bytes));
    });
}

/// Recomputes the length at the end of the header, and the checksum at the end of the message.
fn forge_message(bytes: &mut [u8]) {
    if bytes.len() < HEADER_BYTES + CHECKSUM_BYTES {
        return;
    }
    let length = (bytes.len() - HEADER_BYTES) as u16;
    bytes[HEADER_BYTES - 2..HEADER_BYTES].copy_from_slice(&length.to_le_bytes());
    forge_trailing_checksum(bytes);
}
