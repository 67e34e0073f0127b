//! Tests for hostile connections.

mod common;

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use littleraft_core::Codec;
use littleraft_net::{Options, WIRE_VERSION};
use littleraft_test_support::until;

use common::*;

/// A short timeout. A test sets only the timeout that it checks, because a short one can also end a
/// valid handshake on a loaded host.
const SHORT: Duration = Duration::from_millis(300);

/// Encodes a greeting as specified in FORMAT.md.
fn greeting(version: u16) -> BytesMut {
    greeting_from(1, version)
}

fn greeting_from(endpoint: u64, version: u16) -> BytesMut {
    let mut out = BytesMut::from(&b"LRhi"[..]);
    out.put_u16_le(version);
    out.put_u16_le(17);
    out.put_u64_le(endpoint);
    out.put_u8(0);
    out.put_u32_le(0);
    let checksum = crc32c::crc32c(&out);
    out.put_u32_le(checksum);
    out
}

/// Encodes a frame as specified in FORMAT.md.
fn frame(payload: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    out.put_u32_le(payload.len() as u32);
    out.put_u32_le(crc32c::crc32c_append(crc32c::crc32c(&out), payload));
    out.put_slice(payload);
    out
}

fn connect_and_greet(to: &Endpoint) -> TcpStream {
    connect_as(1, to)
}

fn connect_as(endpoint: u64, to: &Endpoint) -> TcpStream {
    let mut stream = TcpStream::connect(&to.address).unwrap();
    stream.write_all(&greeting_from(endpoint, WIRE_VERSION)).unwrap();
    assert_accepted(&mut stream);
    stream
}

fn assert_accepted(stream: &mut TcpStream) {
    let mut response = [0; 21];
    stream.read_exact(&mut response).unwrap();
    assert_eq!((&response[..4], response[8]), (&b"LRan"[..], 0));
}

fn assert_closes(mut stream: TcpStream) {
    if let Err(error) = stream.set_read_timeout(Some(TIMEOUT)) {
        // macOS rejects socket options once the connection has been reset.
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
    }
    let mut rest = Vec::new();
    if let Err(error) = stream.read_to_end(&mut rest) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
}

struct Hosts {
    /// The endpoint under test.
    target: Endpoint,
    /// A well-behaved peer.
    peer: Endpoint,
}

fn start_hosts() -> Hosts {
    start_hosts_with(|_| {})
}

fn start_hosts_with(change: fn(&mut Options)) -> Hosts {
    let mut options =
        Options { max_frame_bytes: 1 << 20, idle_timeout: NEVER, ..Options::default() };
    change(&mut options);
    Hosts { target: start(listen_with(options)), peer: start(listen()) }
}

fn assert_still_works(Hosts { target, peer }: &Hosts) {
    let valid = read(3, 2, 99);
    // A message can be lost if its handshake times out.
    until("a valid message arrives", || {
        peer.send(&target.address, valid.clone());
        target.recorder.with(|record| record.messages.contains(&valid))
    });
    let messages = target.recorder.with(|record| record.messages.clone());
    assert!(messages.iter().all(|message| *message == valid), "{messages:?}");
}

#[test]
fn documented_wire_format_is_accepted() {
    let hosts = start_hosts();
    let mut stream = connect_and_greet(&hosts.target);
    let message = read(1, 2, 5);
    stream.write_all(&frame(&message.to_bytes())).unwrap();
    assert_eq!(hosts.target.recorder.wait_messages(1), [message]);
}

#[test]
fn garbage_greeting_closes_connection() {
    let hosts = start_hosts();
    let mut stream = TcpStream::connect(&hosts.target.address).unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    assert_closes(stream);
    hosts.target.recorder.wait_rejection("not a Little Raft handshake");
    assert_still_works(&hosts);
}

#[test]
fn oversized_or_corrupt_greeting_is_rejected() {
    let mut long = greeting(WIRE_VERSION);
    long[6..8].copy_from_slice(&60_000_u16.to_le_bytes());
    let mut flipped = greeting(WIRE_VERSION);
    flipped[10] ^= 1;
    for (bytes, text) in
        [(long, "not a Little Raft handshake"), (flipped, "checksum mismatch in the handshake")]
    {
        let hosts = start_hosts();
        let mut stream = TcpStream::connect(&hosts.target.address).unwrap();
        stream.write_all(&bytes).unwrap();
        assert_closes(stream);
        hosts.target.recorder.wait_rejection(text);
        assert_still_works(&hosts);
    }
}

#[test]
fn invalid_frame_closes_only_its_connection() {
    let message = read(1, 2, 5).to_bytes();
    let mut flipped = frame(&message);
    *flipped.last_mut().unwrap() ^= 1;
    let mut long = frame(&message);
    long[..4].copy_from_slice(&u32::MAX.to_le_bytes());
    for (bytes, text) in [(flipped, "checksum mismatch"), (long, "exceeds the limit")] {
        let hosts = start_hosts();
        let mut stream = connect_and_greet(&hosts.target);
        stream.write_all(&bytes).unwrap();
        assert_closes(stream);
        hosts.target.recorder.wait_rejection(text);
        assert_still_works(&hosts);
    }
}

/// A newer release may send such a message, and closing the connection would lose the next ones.
#[test]
fn undecodable_message_is_skipped() {
    let hosts = start_hosts();
    let mut stream = connect_and_greet(&hosts.target);
    let message = read(1, 2, 5);
    stream.write_all(&[frame(b"unknown"), frame(&message.to_bytes())].concat()).unwrap();
    hosts.target.recorder.wait_rejection("cannot decode message");
    assert_eq!(hosts.target.recorder.wait_messages(1), [message]);
}

#[test]
fn partial_greeting_and_frame_time_out() {
    let hosts = start_hosts_with(|options| options.handshake_timeout = SHORT);
    let mut stream = TcpStream::connect(&hosts.target.address).unwrap();
    stream.write_all(&greeting(WIRE_VERSION)[..12]).unwrap();
    assert_closes(stream);
    hosts.target.recorder.wait_rejection("not completed in time");
    assert_still_works(&hosts);
    let hosts = start_hosts_with(|options| options.frame_timeout = SHORT);
    let mut stream = connect_and_greet(&hosts.target);
    stream.write_all(&frame(&[0; 900_000])[..30]).unwrap();
    assert_closes(stream);
    hosts.target.recorder.wait_rejection("waiting for the rest of a message");
    assert_still_works(&hosts);
}

#[test]
fn slow_sender_times_out() {
    let handshakes = start_hosts_with(|options| options.handshake_timeout = SHORT);
    let frames = start_hosts_with(|options| options.frame_timeout = SHORT);
    for (mut stream, bytes) in [
        (TcpStream::connect(&handshakes.target.address).unwrap(), greeting(WIRE_VERSION)),
        (connect_and_greet(&frames.target), frame(&[0; 500])),
        (connect_as(2, &frames.target), frame(&[0; 500_000])),
    ] {
        // This takes at most twenty seconds. A write fails once the other side has closed the
        // connection.
        let all = bytes.chunks(1).take(500).try_for_each(|byte| {
            std::thread::sleep(Duration::from_millis(40));
            stream.write_all(byte)
        });
        assert!(all.is_err(), "no timeout for {} bytes", bytes.len());
    }
    assert_still_works(&handshakes);
    assert_still_works(&frames);
}

#[test]
fn concurrent_handshakes_are_limited() {
    let hosts = start_hosts_with(|options| options.handshake_timeout = NEVER);
    let connect = || TcpStream::connect(&hosts.target.address).unwrap();
    let mut established = connect_and_greet(&hosts.target);
    let mut silent: Vec<_> = (0..64).map(|_| connect()).collect();
    assert_closes(connect());
    hosts.target.recorder.wait_rejection("too many connections");

    // The limit affects neither established connections nor the handshakes within it.
    established.write_all(&frame(&read(3, 2, 99).to_bytes())).unwrap();
    hosts.target.recorder.wait_messages(1);
    silent[63].write_all(&greeting_from(2, WIRE_VERSION)).unwrap();
    assert_accepted(&mut silent[63]);
    connect_as(3, &hosts.target);
}

#[test]
fn connections_are_limited() {
    let hosts = start_hosts_with(|options| options.max_peers = 3);
    let mut open = [1, 2, 3].map(|endpoint| connect_as(endpoint, &hosts.target));
    assert_closes(TcpStream::connect(&hosts.target.address).unwrap());
    hosts.target.recorder.wait_rejection("too many connections");
    open[0].write_all(&frame(&read(1, 2, 1).to_bytes())).unwrap();
    hosts.target.recorder.wait_messages(1);
}

/// The dialer may have been unable to close the old connection, for example during a partition.
#[test]
fn new_connection_replaces_only_that_of_the_same_dialer() {
    let hosts = start_hosts();
    let [old, other, new] = [1, 2, 1].map(|endpoint| connect_as(endpoint, &hosts.target));
    assert_closes(old);
    for mut stream in [&other, &new] {
        stream.write_all(&frame(&read(1, 2, 1).to_bytes())).unwrap();
    }
    hosts.target.recorder.wait_messages(2);
}

/// The dialer's host may have failed without closing the connection.
#[test]
fn silent_connection_is_closed() {
    let target = start(listen_with(Options { idle_timeout: SHORT, ..Options::default() }));
    assert_closes(connect_and_greet(&target));
}

#[test]
fn other_wire_version_is_rejected_with_reason() {
    let hosts = start_hosts();
    let mut stream = TcpStream::connect(&hosts.target.address).unwrap();
    stream.write_all(&greeting(WIRE_VERSION + 1)).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    assert_eq!((&response[..4], response[8]), (&b"LRan"[..], 1));
    let text = String::from_utf8_lossy(&response[9..response.len() - 4]).into_owned();
    let expected =
        format!("wire version {}, but this replica uses {WIRE_VERSION}", WIRE_VERSION + 1);
    assert!(text.contains(&expected), "{text}");
    hosts.target.recorder.wait_rejection(&expected);
}
