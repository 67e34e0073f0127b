//! Tests for TLS between replicas, using generated certificates.

mod authority;
mod common;

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, thread};

use bytes::Bytes;
use littleraft_net::{Options, Tls};

use authority::{Authority, Issued, Side};
use common::*;

/// A temporary directory for certificates, which is deleted on drop.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Self {
        let name = format!("little-raft-tls-{name}-{}", std::process::id());
        Self(std::env::temp_dir().join(name))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

fn tls(own: &Issued, authority: &Authority) -> Option<Tls> {
    let authority = authority.certificate();
    Some(Tls::from_files(&own.certificate, &own.key, authority))
}

fn pair(first: Option<Tls>, second: Option<Tls>) -> (End, End) {
    let one = listen().secured_by(first);
    let two = listen().secured_by(second);
    let one = start(one);
    let two = start(two);
    (one, two)
}

#[test]
fn messages_of_every_size_arrive_in_order() {
    let folder = Folder::new("order");
    let authority = Authority::new(&folder.0);
    let certificates = |name| tls(&authority.issue(name), &authority);
    let (one, two) = pair(certificates("one"), certificates("two"));
    // The large messages exceed the socket buffer, so the writer thread sends the remainder.
    let sizes = [0, 100, 20_000, 5 << 20, 10, 1 << 20, 0];
    let sent: Vec<_> = (0..300)
        .map(|number| {
            let size = sizes[number as usize % sizes.len()] / (1 + number as usize / 7);
            append(1, 2, number, Bytes::from(vec![number as u8; size]))
        })
        .collect();
    for message in &sent {
        one.send(&two.address, message.clone());
    }
    assert!(two.recorder.wait_messages(sent.len()) == sent);
    assert_eq!(one.tcp.counts().dropped, 0);
}

#[test]
fn invalid_certificate_is_reported_on_both_sides() {
    let folder = Folder::new("refused");
    let ours = Authority::new(&folder.0.join("ours"));
    let theirs = Authority::new(&folder.0.join("theirs"));
    let lost = ours.issue("lost");
    let good = tls(&ours.issue("good"), &ours);
    let good = good.map(|it| it.refuse_revoked(ours.revoke(&[&lost])));
    let cases = [
        (
            None,
            "enable TLS on all replicas or on none",
            "not a Little Raft handshake",
        ),
        (
            tls(&ours.issue_until("old", 2020), &ours),
            "certificate expired",
            "see its log for why it rejected",
        ),
        (
            tls(&lost, &ours),
            "Revoked; replace its certificate",
            "see its log for why it rejected",
        ),
        (
            tls(&theirs.issue("foreign"), &ours),
            "a CA that this replica trusts",
            "see its log for why it rejected",
        ),
    ];
    for (bad, said_by_good, said_by_bad) in cases {
        let (one, two) = pair(good.clone(), bad);
        two.send(&one.address, read(2, 1, 1));
        one.send(&two.address, read(1, 2, 1));
        one.recorder.wait_rejection(said_by_good);
        two.recorder.wait_rejection(said_by_bad);
        let arrived = |end: &End| end.recorder.with(|record| record.messages.len());
        assert_eq!((arrived(&one), arrived(&two)), (0, 0));
    }
}

/// Many CAs do not issue certificates that are valid for both clients and servers.
#[test]
fn separate_client_and_server_certificates_work() {
    let folder = Folder::new("directions");
    let authority = Authority::new(&folder.0);
    let for_servers = |name: &str| tls(&authority.issue_for(name, Side::Server), &authority);
    let for_both = |name: &str| {
        let client = authority.issue_for(&format!("{name}-client"), Side::Client);
        for_servers(name).map(|it| it.dial_with(client.certificate, client.key))
    };
    let (one, two) = pair(for_both("one"), for_both("two"));
    one.send(&two.address, read(1, 2, 1));
    two.send(&one.address, read(2, 1, 1));
    one.recorder.wait_messages(1);
    two.recorder.wait_messages(1);
    let (three, four) = pair(for_servers("three"), for_servers("four"));
    four.send(&three.address, read(4, 3, 1));
    three.recorder.wait_rejection("replace its certificate");
}

#[test]
fn rotated_certificates_apply_to_new_connections() {
    let folder = Folder::new("exchanged");
    let before = Authority::new(&folder.0.join("before"));
    let after = Authority::new(&folder.0.join("after"));
    let own = before.issue("own");
    let one = listen().secured_by(tls(&own, &before));
    let one = start(one);
    let (old, new) = pair(
        tls(&before.issue("old"), &before),
        tls(&after.issue("new"), &after),
    );
    old.send(&one.address, read(2, 1, 1));
    one.recorder.wait_messages(1);
    new.send(&one.address, read(3, 1, 2));
    new.recorder.wait_rejection("a CA that this replica trusts");
    let issued = after.issue("own");
    fs::copy(issued.certificate, &own.certificate).unwrap();
    fs::copy(issued.key, &own.key).unwrap();
    fs::copy(after.certificate(), before.certificate()).unwrap();
    until("the new peer's message arrives", || {
        new.send(&one.address, read(3, 1, 3));
        one.recorder
            .with(|record| record.messages.contains(&read(3, 1, 3)))
    });
}

#[test]
fn revocation_file_without_crl_is_rejected() {
    let folder = Folder::new("revoked");
    let ours = Authority::new(&folder.0);
    let own = tls(&ours.issue("own"), &ours);
    let wrong = own.map(|tls| tls.refuse_revoked(ours.certificate()));
    let handler = Arc::new(Recorder::default());
    let error = listen().secured_by(wrong).start(handler).unwrap_err();
    assert!(error.to_string().contains("contains no CRL"), "{error}");
}

/// A dialer whose traffic the test relays to an endpoint.
struct Relayed {
    _dialer: End,
    near: TcpStream,
    /// The dialer's first message.
    client_hello: Vec<u8>,
}

impl Relayed {
    fn dial(tls: Option<Tls>) -> Self {
        let relay = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = relay.local_addr().unwrap().to_string();
        let options = Options {
            idle_timeout: NEVER,
            ..patient()
        };
        let dialer = start(listen_with(options).secured_by(tls));
        // The relay accepts only one connection, which may be for either class.
        dialer.send(&address, read(2, 1, 1));
        dialer.send(&address, append(2, 1, 1, Bytes::new()));
        let (mut near, _) = relay.accept().unwrap();
        let mut client_hello = vec![0; 5];
        near.read_exact(&mut client_hello).unwrap();
        let length = u16::from_be_bytes([client_hello[3], client_hello[4]]);
        let mut rest = (&near).take(length.into());
        rest.read_to_end(&mut client_hello).unwrap();
        Self {
            _dialer: dialer,
            near,
            client_hello,
        }
    }

    /// Relays all remaining traffic in the background.
    fn relay(&self, far: &TcpStream) {
        for (from, to) in [(&self.near, far), (far, &self.near)] {
            let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
            thread::spawn(move || {
                let _ = io::copy(&mut from, &mut to);
                to.shutdown(Shutdown::Both)
            });
        }
    }
}

/// Connections that arrive during the round trip of a legitimate handshake must not evict it.
#[test]
fn flood_from_same_address_spares_active_handshake() {
    let _turn = take_turn();
    let folder = Folder::new("flood");
    let authority = Authority::new(&folder.0);
    let certificates = tls(&authority.issue("one"), &authority);
    let listener = listen_with(patient()).secured_by(certificates.clone());
    let one = start(listener);
    let honest = Relayed::dial(certificates);
    // The endpoint must respond before the flood starts.
    let answered = || {
        let mut stream = TcpStream::connect(&one.address).unwrap();
        stream.write_all(&honest.client_hello).unwrap();
        stream.peek(&mut [0]).unwrap();
        stream
    };
    let far = answered();
    let beginnings = [&[], &honest.client_hello[..40], b"GET / HTTP/1.1"];
    drop(flood(&one.address, &beginnings));
    // Fill all other slots, and make more dialers compete for one.
    let places = 1..Options::default().max_handshakes;
    let _others: Vec<_> = places.map(|_| answered()).collect();
    let _flood = flood(&one.address, &[&honest.client_hello]);
    honest.relay(&far);
    one.recorder.wait_messages(1);
}

/// Dialers that stall after a valid first message must not keep their slots.
#[test]
fn handshake_flood_does_not_disrupt_peers() {
    let _turn = take_turn();
    let folder = Folder::new("started");
    let authority = Authority::new(&folder.0);
    let certificates = tls(&authority.issue("one"), &authority);
    let options = Options {
        handshake_round_trip: Options::default().handshake_round_trip,
        ..patient()
    };
    let listener = listen_with(options).secured_by(certificates.clone());
    let one = start(listener);
    let peer = || {
        let listener = listen().secured_by(certificates.clone());
        start(listener)
    };
    let two = peer();
    two.send(&one.address, read(2, 1, 1));
    one.recorder.wait_messages(1);
    let client_hello = Relayed::dial(certificates.clone()).client_hello;
    let _flood = flood(&one.address, &[&client_hello]);
    two.send(&one.address, read(2, 1, 2));
    one.recorder.wait_messages(2);
    let three = peer();
    until("the new peer's message arrives", || {
        three.send(&one.address, read(3, 1, 3));
        one.recorder.with(|record| record.messages.len() > 2)
    });
}
