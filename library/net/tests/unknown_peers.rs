//! Tests for hostile connections and unexpected replicas.

mod common;

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use common::*;
use little_raft_core::{Codec, ReplicaId};
use little_raft_net::{Caller, ConnectionPool, Hello, Options, WIRE_VERSION};

/// Returns short timeouts. Only tests of these timeouts use them, because they can also end a valid
/// handshake on a loaded host.
fn strict() -> Options {
    Options {
        handshake_timeout: Duration::from_millis(300),
        frame_timeout: Duration::from_millis(300),
        max_frame_bytes: 1 << 20,
        ..Options::default()
    }
}

/// Encodes a greeting as specified in FORMAT.md.
fn greeting(version: u16, cluster: u64, from: u64, to: u64) -> BytesMut {
    let mut out = BytesMut::from(&b"LRhi"[..]);
    out.put_u16_le(version);
    out.put_u16_le(45);
    for number in [cluster, from, 100, 1, to] {
        out.put_u64_le(number);
    }
    out.put_u8(0);
    let checksum = crc32c::crc32c(&out);
    out.put_u32_le(checksum);
    out
}

/// Encodes a frame as specified in FORMAT.md.
fn frame(payload: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    out.put_u32_le(payload.len() as u32);
    out.put_slice(&[1, 0, 0, 0]);
    out.put_u32_le(crc32c::crc32c_append(crc32c::crc32c(&out), payload));
    out.put_slice(payload);
    out
}

fn greeted(to: &End) -> TcpStream {
    let mut stream = TcpStream::connect(&to.address).unwrap();
    stream
        .write_all(&greeting(WIRE_VERSION, CLUSTER, 1, 2))
        .unwrap();
    is_welcomed(&mut stream);
    stream
}

fn is_welcomed(stream: &mut TcpStream) {
    let mut answer = [0; 45];
    stream.read_exact(&mut answer).unwrap();
    assert_eq!((&answer[..4], answer[8]), (&b"LRan"[..], 0));
}

fn ends(mut stream: TcpStream) {
    if let Err(error) = stream.set_read_timeout(Some(Duration::from_secs(10))) {
        // macOS rejects socket options once the connection has been reset.
        assert_eq!(error.kind(), std::io::ErrorKind::InvalidInput);
    }
    let mut rest = Vec::new();
    if let Err(error) = stream.read_to_end(&mut rest) {
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
}

/// Returns replica 2, whose peers are replicas 1 and 3, and a well-behaved replica 3.
fn host() -> (End, End) {
    host_with(Options {
        max_frame_bytes: 1 << 20,
        ..Options::default()
    })
}

fn host_with(options: Options) -> (End, End) {
    let (two, three) = (listen_with(options), listen());
    let (second, third) = (address(&two), address(&three));
    let two = start(two, hello(2), peers([(1, "127.0.0.1:1"), (3, &third)]));
    let three = start(three, hello(3), peers([(2, &second)]));
    (two, three)
}

fn still_works((two, three): &(End, End)) {
    three.tcp.send(ReplicaId(2), read(3, 2, 99));
    two.recorder.wait("a valid message", |record| {
        record.messages.contains(&read(3, 2, 99)).then_some(())
    });
    assert_eq!(two.recorder.with(|record| record.messages.len()), 1);
}

#[test]
fn documented_wire_format_is_accepted() {
    let (two, _three) = host();
    let mut stream = greeted(&two);
    let message = read(1, 2, 5);
    stream.write_all(&frame(&message.to_bytes())).unwrap();
    assert_eq!(two.recorder.wait_messages(1), [message]);
}

#[test]
fn garbage_greeting_closes_connection() {
    let host = host();
    let mut stream = TcpStream::connect(&host.0.address).unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    ends(stream);
    host.0
        .recorder
        .wait_rejection("not a Little Raft handshake");
    still_works(&host);
}

#[test]
fn oversized_or_corrupt_greeting_is_rejected() {
    let mut long = greeting(WIRE_VERSION, CLUSTER, 1, 2);
    long[6..8].copy_from_slice(&60_000_u16.to_le_bytes());
    let mut flipped = greeting(WIRE_VERSION, CLUSTER, 1, 2);
    flipped[30] ^= 1;
    for (bytes, text) in [
        (long, "not a Little Raft handshake"),
        (flipped, "checksum mismatch in the handshake"),
    ] {
        let host = host();
        let mut stream = TcpStream::connect(&host.0.address).unwrap();
        stream.write_all(&bytes).unwrap();
        ends(stream);
        host.0.recorder.wait_rejection(text);
        still_works(&host);
    }
}

#[test]
fn invalid_frame_closes_only_its_connection() {
    let message = read(1, 2, 5).to_bytes();
    let mut flipped = frame(&message);
    *flipped.last_mut().unwrap() ^= 1;
    let mut long = frame(&message);
    long[..4].copy_from_slice(&u32::MAX.to_le_bytes());
    let mut version = frame(&message);
    version[4] = 9;
    let astray = frame(&read(3, 2, 5).to_bytes());
    let foreign = frame(
        &little_raft_core::Message {
            cluster: 8,
            ..read(1, 2, 5)
        }
        .to_bytes(),
    );
    for (bytes, text) in [
        (flipped, "checksum mismatch"),
        (long, "exceeds the limit"),
        (version, "unknown frame version"),
        (frame(b"rubbish"), "cannot decode message"),
        (astray, "does not match the handshake"),
        (foreign, "does not match the handshake"),
    ] {
        let host = host();
        let mut stream = greeted(&host.0);
        stream.write_all(&bytes).unwrap();
        ends(stream);
        host.0.recorder.wait_rejection(text);
        assert_eq!(host.0.tcp.counts().faults, 1);
        still_works(&host);
    }
}

#[test]
fn partial_greeting_and_frame_time_out() {
    let host = host_with(strict());
    let mut stream = TcpStream::connect(&host.0.address).unwrap();
    stream
        .write_all(&greeting(WIRE_VERSION, CLUSTER, 1, 2)[..20])
        .unwrap();
    ends(stream);
    host.0.recorder.wait_rejection("not completed in time");
    let mut stream = greeted(&host.0);
    stream.write_all(&frame(&[0; 900_000])[..30]).unwrap();
    ends(stream);
    host.0
        .recorder
        .wait_rejection("waiting for the rest of a message");
    still_works(&host);
}

#[test]
fn slow_sender_times_out() {
    let host = host_with(strict());
    for (mut stream, bytes) in [
        (
            TcpStream::connect(&host.0.address).unwrap(),
            greeting(WIRE_VERSION, CLUSTER, 1, 2),
        ),
        (greeted(&host.0), frame(&[0; 500])),
        (greeted(&host.0), frame(&[0; 500_000])),
    ] {
        // This takes at most ten seconds. A write fails once the other side has closed the
        // connection.
        let all = bytes.chunks(1).take(500).try_for_each(|byte| {
            std::thread::sleep(Duration::from_millis(20));
            stream.write_all(byte)
        });
        assert!(all.is_err(), "no timeout for {} bytes", bytes.len());
    }
    still_works(&host);
}

#[test]
fn silent_connections_do_not_block_peers() {
    let _turn = take_turn();
    let two = listen_with(Options {
        // The handshake timeout must not close connections in this test.
        handshake_timeout: Duration::from_secs(60),
        ..Options::default()
    });
    let three = listen();
    let (second, third) = (address(&two), address(&three));
    let two = start(two, hello(2), peers([(3, &third)]));
    let silent: Vec<_> = (0..200)
        .map(|_| TcpStream::connect(&second).unwrap())
        .collect();
    let host = (two, start(three, hello(3), peers([(2, &second)])));
    still_works(&host);
    wait_until_closed(&silent, 200 - 128);
}

/// Connections from one host must not evict another host's handshake. Only Linux routes all of
/// 127.0.0.0/8 to loopback.
#[cfg(target_os = "linux")]
#[test]
fn flood_from_other_address_spares_slow_handshake() {
    use rustix::net::{AddressFamily, SocketType, bind, connect, socket};

    let _turn = take_turn();
    let two = start(
        listen_with(patient()),
        hello(2),
        peers([(1, "127.0.0.1:1")]),
    );
    let slow = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    bind(&slow, &std::net::SocketAddr::from(([127, 0, 0, 2], 0))).unwrap();
    connect(&slow, &two.tcp.local_addr()).unwrap();
    let (mut slow, bytes) = (TcpStream::from(slow), greeting(WIRE_VERSION, CLUSTER, 1, 2));
    slow.write_all(&bytes[..20]).unwrap();
    let flood = flood(&two.address, &[&[], &bytes[..20], b"GET / HTTP/1.1"]);
    slow.write_all(&bytes[20..]).unwrap();
    is_welcomed(&mut slow);
    drop(flood);
}

/// Greetings that use a peer's ID must not each occupy a thread indefinitely.
#[test]
fn unused_connections_are_bounded() {
    let (two, _three) = host();
    let mut used = greeted(&two);
    used.write_all(&frame(&read(1, 2, 1).to_bytes())).unwrap();
    two.recorder.wait_messages(1);
    let unused: Vec<_> = (0..50).map(|_| greeted(&two)).collect();
    wait_until_closed(&unused, 50 - 32);
    used.write_all(&frame(&read(1, 2, 2).to_bytes())).unwrap();
    two.recorder.wait_messages(2);
}

#[test]
fn request_beyond_the_caller_limit_is_not_delivered() {
    let options = Options {
        max_callers: 1,
        ..Options::default()
    };
    let two = start(listen_with(options), hello(2), peers([]));
    let _caller = Caller::dial(&two.address, TIMEOUT, None).unwrap();
    let rejected = ConnectionPool::new(None)
        .request(&two.address, b"request", TIMEOUT)
        .unwrap_err();
    assert_eq!(rejected.kind(), ErrorKind::ConnectionRefused);
    assert!(rejected.to_string().contains("(limit: 1)"), "{rejected}");
}

fn refuses(dialer: Hello, wanted: u64, theirs: &str) {
    let (one, two) = (listen(), listen());
    let (first, second) = (address(&one), address(&two));
    let two = start(two, hello(2), peers([(1, &first)]));
    let one = start(one, dialer, peers([(wanted, &second)]));
    one.tcp
        .send(ReplicaId(wanted), read(dialer.replica.0, wanted, 1));
    let at_dialer = one.recorder.wait_rejection("rejected by peer").to_string();
    assert!(at_dialer.contains(theirs), "{at_dialer}");
    two.recorder.wait_rejection(theirs);
    assert!(two.recorder.with(|record| record.messages.is_empty()));
}

#[test]
fn unknown_peer_rejection_is_reported_on_both_sides() {
    let other = Hello {
        cluster: 8,
        ..hello(1)
    };
    refuses(
        other,
        2,
        "belongs to cluster 0000000000000008, this replica to 0000000000000007",
    );
    refuses(
        hello(1),
        5,
        "expected replica 5 at this address, but found replica 2",
    );
    refuses(hello(9), 2, "replica 9 is not a member here");
}

/// The two replicas must not keep closing each other's connections, and both of their addresses
/// must be reported.
#[test]
fn p69_duplicate_member_is_accepted_and_reported() {
    let host = listen();
    let there = address(&host);
    let host = start(host, hello(2), peers([(1, "127.0.0.1:1")]));
    let run = |incarnation| {
        let hello = Hello {
            incarnation,
            ..hello(1)
        };
        start(listen(), hello, peers([(2, &there)]))
    };
    let copy = run(8);
    copy.tcp.send(ReplicaId(2), read(1, 2, 1));
    host.recorder.wait_messages(1);
    let original = run(7);
    original.tcp.send(ReplicaId(2), read(1, 2, 2));
    host.recorder.wait_messages(2);
    copy.tcp.send(ReplicaId(2), read(1, 2, 3));
    host.recorder.wait_messages(3);
    let rejection = host.recorder.wait_rejection("copy of its data directory");
    let text = rejection.to_string();
    assert_eq!(text.matches("127.0.0.1:").count(), 2, "{text}");
}

#[test]
fn other_wire_version_is_rejected_with_reason() {
    let (two, _three) = host();
    let mut stream = TcpStream::connect(&two.address).unwrap();
    stream
        .write_all(&greeting(WIRE_VERSION + 1, CLUSTER, 1, 2))
        .unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    assert_eq!((&answer[..4], answer[8]), (&b"LRan"[..], 1));
    let text = String::from_utf8_lossy(&answer[9..answer.len() - 4]).into_owned();
    let expected = format!(
        "wire version {}, but this replica uses {WIRE_VERSION}",
        WIRE_VERSION + 1
    );
    assert!(text.contains(&expected), "{text}");
    two.recorder.wait_rejection(&expected);
}

/// Messages must reach the intended replica, and never the one that took over its address.
#[test]
fn p52_swapped_addresses_cause_no_misdelivery() {
    let (one, two, three) = (listen(), listen(), listen());
    let [first, second, third] = [&one, &two, &three].map(address);
    let two = start(two, hello(2), peers([(1, &first)]));
    let three = start(three, hello(3), peers([(1, &first)]));
    let one = start(one, hello(1), peers([(2, &third), (3, &second)]));
    for (end, id) in [(&two, 2), (&three, 3)] {
        // A failed dial drops the queued messages, and the first dial may have only one candidate
        // address.
        let started_at = Instant::now();
        while end.recorder.with(|record| record.messages.is_empty()) {
            assert!(
                started_at.elapsed() < TIMEOUT,
                "replica {id} received nothing"
            );
            one.tcp.send(ReplicaId(id), read(1, id, 77));
            thread::sleep(Duration::from_millis(10));
        }
        let messages = end.recorder.wait_messages(1);
        assert!(messages.iter().all(|it| *it == read(1, id, 77)));
        end.recorder
            .wait_rejection(&format!("but found replica {id};"));
    }
}
