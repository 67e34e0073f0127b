//! Tests with hostile connections, and with other replicas than the expected ones.

mod common;

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use common::*;
use little_raft_core::{Codec, ReplicaId};
use little_raft_net::{Caller, Callers, Hello, Options, WIRE_VERSION};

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

/// Returns a greeting, as FORMAT.md describes it.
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

/// Returns a frame, as FORMAT.md describes it.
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
    stream
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    let mut rest = Vec::new();
    if let Err(error) = stream.read_to_end(&mut rest) {
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
}

/// Returns replica 2, which knows replicas 1 and 3, and replica 3, which is a good peer of it.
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
    two.recorder.wait("a good message", |record| {
        record.messages.contains(&read(3, 2, 99)).then_some(())
    });
    assert_eq!(two.recorder.with(|record| record.messages.len()), 1);
}

#[test]
fn the_documented_bytes_are_understood() {
    let (two, _three) = host();
    let mut stream = greeted(&two);
    let message = read(1, 2, 5);
    stream.write_all(&frame(&message.to_bytes())).unwrap();
    assert_eq!(two.recorder.wait_messages(1), [message]);
}

#[test]
fn garbage_instead_of_a_greeting_ends_the_connection() {
    let host = host();
    let mut stream = TcpStream::connect(&host.0.address).unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    ends(stream);
    host.0.recorder.wait_refusal("not a Little Raft greeting");
    still_works(&host);
}

#[test]
fn a_greeting_of_impossible_length_and_one_with_a_flipped_byte_are_refused() {
    let mut long = greeting(WIRE_VERSION, CLUSTER, 1, 2);
    long[6..8].copy_from_slice(&60_000_u16.to_le_bytes());
    let mut flipped = greeting(WIRE_VERSION, CLUSTER, 1, 2);
    flipped[30] ^= 1;
    for (bytes, text) in [
        (long, "not a Little Raft greeting"),
        (flipped, "checksum mismatch in the handshake"),
    ] {
        let host = host();
        let mut stream = TcpStream::connect(&host.0.address).unwrap();
        stream.write_all(&bytes).unwrap();
        ends(stream);
        host.0.recorder.wait_refusal(text);
        still_works(&host);
    }
}

#[test]
fn faulty_frames_end_their_connection_only() {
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
        (long, "above the limit"),
        (version, "unknown frame version"),
        (frame(b"rubbish"), "damaged message"),
        (astray, "over a connection of others"),
        (foreign, "over a connection of others"),
    ] {
        let host = host();
        let mut stream = greeted(&host.0);
        stream.write_all(&bytes).unwrap();
        ends(stream);
        host.0.recorder.wait_refusal(text);
        assert_eq!(host.0.tcp.counts().faults, 1);
        still_works(&host);
    }
}

#[test]
fn a_half_sent_greeting_and_a_half_sent_frame_time_out() {
    let host = host_with(strict());
    let mut stream = TcpStream::connect(&host.0.address).unwrap();
    stream
        .write_all(&greeting(WIRE_VERSION, CLUSTER, 1, 2)[..20])
        .unwrap();
    ends(stream);
    host.0.recorder.wait_refusal("not completed in time");
    let mut stream = greeted(&host.0);
    stream.write_all(&frame(&[0; 900_000])[..30]).unwrap();
    ends(stream);
    host.0.recorder.wait_refusal("did not arrive in time");
    still_works(&host);
}

#[test]
fn dripping_bytes_time_out() {
    let host = host_with(strict());
    for (mut stream, bytes) in [
        (
            TcpStream::connect(&host.0.address).unwrap(),
            greeting(WIRE_VERSION, CLUSTER, 1, 2),
        ),
        (greeted(&host.0), frame(&[0; 500])),
        (greeted(&host.0), frame(&[0; 500_000])),
    ] {
        // This loop takes ten seconds at most. A write fails once the other side has closed the connection.
        let all = bytes.chunks(1).take(500).try_for_each(|byte| {
            std::thread::sleep(Duration::from_millis(20));
            stream.write_all(byte)
        });
        assert!(all.is_err(), "it listened to all {} bytes", bytes.len());
    }
    still_works(&host);
}

#[test]
fn many_silent_connections_do_not_keep_a_peer_out() {
    let _turn = take_turn();
    let two = listen_with(Options {
        // This time limit must not end the connections here.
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

/// Fails if connections from one machine close the handshake of another. Only Linux has all of 127.0.0.0/8 on loopback.
#[cfg(target_os = "linux")]
#[test]
fn a_flood_from_another_address_closes_no_slow_handshake() {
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

/// Fails if each greeting in a peer's name keeps a thread for ever.
#[test]
fn connections_that_only_greet_are_bounded_and_leave_the_used_one_open() {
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
    let refused = Callers::new(None)
        .request(&two.address, b"request", TIMEOUT)
        .unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    assert!(refused.to_string().contains("1 programs"), "{refused}");
}

fn refuses(dialer: Hello, wanted: u64, theirs: &str) {
    let (one, two) = (listen(), listen());
    let (first, second) = (address(&one), address(&two));
    let two = start(two, hello(2), peers([(1, &first)]));
    let one = start(one, dialer, peers([(wanted, &second)]));
    one.tcp
        .send(ReplicaId(wanted), read(dialer.replica.0, wanted, 1));
    let at_dialer = one.recorder.wait_refusal("it refused us").to_string();
    assert!(at_dialer.contains(theirs), "{at_dialer}");
    two.recorder.wait_refusal(theirs);
    assert!(two.recorder.with(|record| record.messages.is_empty()));
}

#[test]
fn unknown_peers_are_refused_and_both_sides_say_why() {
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
        "replica 5 was expected at this address, but replica 2 is",
    );
    refuses(hello(9), 2, "replica 9 is not a member here");
}

/// Fails if the two close each other's connections for ever, and if nobody is told where they run.
#[test]
fn p69_two_that_run_as_one_member_are_heard_and_named() {
    let host = listen();
    let there = address(&host);
    let host = start(host, hello(2), peers([(1, "127.0.0.1:1")]));
    let run = |boot| {
        let hello = Hello { boot, ..hello(1) };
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
    let refusal = host.recorder.wait_refusal("copy of its data directory");
    let text = refusal.to_string();
    assert_eq!(text.matches("127.0.0.1:").count(), 2, "{text}");
}

#[test]
fn another_version_is_refused_with_text() {
    let (two, _three) = host();
    let mut stream = TcpStream::connect(&two.address).unwrap();
    stream
        .write_all(&greeting(WIRE_VERSION + 1, CLUSTER, 1, 2))
        .unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    assert_eq!((&answer[..4], answer[8]), (&b"LRan"[..], 1));
    let text = String::from_utf8_lossy(&answer[9..answer.len() - 4]).into_owned();
    assert!(text.contains("wire version 6, this replica 5"), "{text}");
    two.recorder.wait_refusal("wire version 6, this replica 5");
}

/// Fails if a message reaches the replica that has the wanted one's address, or if the wanted one is not found.
#[test]
fn p52_swapped_addresses_deliver_nothing_to_the_wrong_replica() {
    let (one, two, three) = (listen(), listen(), listen());
    let [first, second, third] = [&one, &two, &three].map(address);
    let two = start(two, hello(2), peers([(1, &first)]));
    let three = start(three, hello(3), peers([(1, &first)]));
    let one = start(one, hello(1), peers([(2, &third), (3, &second)]));
    for (end, id) in [(&two, 2), (&three, 3)] {
        // A dial that fails loses the messages that wait for it, and the first one may know only one address.
        let begun = Instant::now();
        while end.recorder.with(|record| record.messages.is_empty()) {
            assert!(begun.elapsed() < TIMEOUT, "nothing arrives at {id}");
            one.tcp.send(ReplicaId(id), read(1, id, 77));
            thread::sleep(Duration::from_millis(10));
        }
        let messages = end.recorder.wait_messages(1);
        assert!(messages.iter().all(|it| *it == read(1, id, 77)));
        end.recorder.wait_refusal(&format!("but replica {id} is"));
    }
}
