//! Tests for TLS between replicas, with generated certificates and with secrets.

mod common;

use std::fs;
use std::sync::Arc;

use bytes::Bytes;
use littleraft_net::{Listener, Security, Tls};
use littleraft_test_support::{Authority, Issued, until};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use common::*;

fn tls(own: &Issued, authority: &Authority) -> Option<Tls> {
    let authority = authority.certificate();
    Some(Tls::from_files(&own.certificate, &own.key, authority))
}

fn listen_tls(tls: Option<Tls>) -> Listener {
    listen().secured_by(Security { tls, allows_unauthenticated: false })
}

fn pair(first: Option<Tls>, second: Option<Tls>) -> (Endpoint, Endpoint) {
    let one = listen_tls(first);
    let two = listen_tls(second);
    let one = start(one);
    let two = start(two);
    (one, two)
}

#[test]
fn messages_of_every_size_arrive_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path());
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
}

#[test]
fn invalid_certificate_is_reported_on_both_sides() {
    let dir = tempfile::tempdir().unwrap();
    let ours = Authority::new(&dir.path().join("ours"));
    let theirs = Authority::new(&dir.path().join("theirs"));
    let good = tls(&ours.issue("good"), &ours);
    let cases = [
        (None, "enable TLS on all replicas or on none", "not a Little Raft handshake"),
        (
            tls(&ours.issue_until("old", 2020), &ours),
            "certificate expired",
            "see its log for why it rejected",
        ),
        (tls(&ours.own(), &ours), "must not be a CA", "see its log for why it rejected"),
        (
            tls(&theirs.issue("foreign"), &ours),
            "a CA that this replica trusts",
            "see its log for why it rejected",
        ),
    ];
    for (bad, good_error, bad_error) in cases {
        let (one, two) = pair(good.clone(), bad);
        two.send(&one.address, read(2, 1, 1));
        one.send(&two.address, read(1, 2, 1));
        one.recorder.wait_rejection(good_error);
        two.recorder.wait_rejection(bad_error);
        let arrived = |endpoint: &Endpoint| endpoint.recorder.with(|record| record.messages.len());
        assert_eq!((arrived(&one), arrived(&two)), (0, 0));
    }
}

#[test]
fn certificate_must_be_valid_for_the_dialed_host() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path());
    let elsewhere = authority.issue_with("elsewhere", |params| {
        params.subject_alt_names.truncate(1);
    });
    let (one, two) = pair(tls(&authority.issue("one"), &authority), tls(&elsewhere, &authority));
    one.send(&two.address, read(1, 2, 1));
    one.recorder.wait_rejection("not valid for name");
}

#[test]
fn custom_configuration_must_authenticate_clients() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path());
    let own = authority.issue("own");
    let (one, two) = pair(tls(&own, &authority), Some(without_client_auth(&own, &authority)));
    two.send(&one.address, read(2, 1, 1));
    one.recorder.wait_messages(1);
    one.send(&two.address, read(1, 2, 1));
    two.recorder.wait_rejection("presented no certificate");
    assert_eq!(two.recorder.with(|record| record.messages.len()), 0);
}

/// Returns a valid client configuration, and a server configuration that accepts any client.
fn without_client_auth(own: &Issued, authority: &Authority) -> Tls {
    let chain = || vec![CertificateDer::from_pem_file(&own.certificate).unwrap()];
    let key = || PrivateKeyDer::from_pem_file(&own.key).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::from_pem_file(authority.certificate()));
    #[allow(deprecated, reason = "the transport is built with this provider")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let client = ClientConfig::builder_with_provider(provider.clone());
    let client = client.with_safe_default_protocol_versions().unwrap();
    let client = client.with_root_certificates(roots);
    let client = client.with_client_auth_cert(chain(), key()).unwrap();
    let server = ServerConfig::builder_with_provider(provider);
    let server = server.with_safe_default_protocol_versions().unwrap();
    let server = server.with_no_client_auth();
    let server = server.with_single_cert(chain(), key()).unwrap();
    Tls::new(move || Ok(client.clone()), move || Ok(server.clone()))
}

#[test]
fn rotated_certificates_apply_to_new_connections() {
    let dir = tempfile::tempdir().unwrap();
    let before = Authority::new(&dir.path().join("before"));
    let after = Authority::new(&dir.path().join("after"));
    let own = before.issue("own");
    let one = listen_tls(tls(&own, &before));
    let one = start(one);
    let (old, new) = pair(tls(&before.issue("old"), &before), tls(&after.issue("new"), &after));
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
        one.recorder.with(|record| record.messages.contains(&read(3, 1, 3)))
    });
}

#[test]
fn unreadable_file_is_reported_at_startup() {
    let tls = Tls::from_files("own.pem", "own.key", "missing.pem");
    let handler = Arc::new(Recorder::default());
    let error = listen_tls(Some(tls)).start(handler).unwrap_err();
    assert!(error.to_string().contains("missing.pem"), "{error}");
}

/// The working directory may change before the files are read again.
#[test]
fn relative_paths_are_resolved_at_once() {
    let error = Tls::from_files("missing.pem", "missing.pem", "missing.pem").check().unwrap_err();
    let path = std::path::absolute("missing.pem").unwrap();
    assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
}

const OURS: &str = "4f1c09d2a6b87e35f0c1d94b7a2e6c58";
const THEIRS: &str = "b7a2e6c584f1c09d2a6b87e35f0c1d94";

fn start_with(secrets: &[&str], allows_unauthenticated: bool) -> Endpoint {
    let tls = (!secrets.is_empty()).then(|| Tls::from_secrets(secrets));
    start(listen().secured_by(Security { tls, allows_unauthenticated }))
}

#[test]
fn peer_without_the_secret_is_reported_on_both_sides() {
    for (secrets, allows_unauthenticated, our_error, their_error) in [
        (&[][..], false, "is down behind a proxy, or has no TLS", "not a Little Raft handshake"),
        (&[THEIRS], false, "different secrets", "different secrets"),
        (&[THEIRS], true, "different secrets", "different secrets"),
    ] {
        let (ours, theirs) =
            (start_with(&[OURS], false), start_with(secrets, allows_unauthenticated));
        theirs.send(&ours.address, read(2, 1, 1));
        ours.send(&theirs.address, read(1, 2, 1));
        ours.recorder.wait_rejection(our_error);
        theirs.recorder.wait_rejection(their_error);
        theirs.wait_unreachable("", 1);
        ours.wait_unreachable("", 1);
        let arrived = |endpoint: &Endpoint| endpoint.recorder.with(|record| record.messages.len());
        assert_eq!((arrived(&ours), arrived(&theirs)), (0, 0));
    }
}

#[test]
fn acceptor_needs_only_the_first_secret_of_the_dialer() {
    let (both, one) = (start_with(&[THEIRS, OURS], false), start_with(&[OURS], false));
    one.send(&both.address, read(1, 2, 1));
    both.recorder.wait_messages(1);
    both.send(&one.address, read(2, 1, 1));
    both.recorder.wait_rejection("different secrets");
}

#[test]
fn opt_out_connects_to_peers_with_and_without_tls() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path());
    for tls in [tls(&authority.issue("own"), &authority), Some(Tls::from_secrets([OURS]))] {
        for peer in [None, tls.clone()] {
            let security = Security { tls: tls.clone(), allows_unauthenticated: true };
            let (one, two) = (start(listen().secured_by(security)), start(listen_tls(peer)));
            one.send(&two.address, read(1, 2, 1));
            two.send(&one.address, read(2, 1, 1));
            one.recorder.wait_messages(1);
            two.recorder.wait_messages(1);
        }
    }
}

#[test]
fn peer_that_is_killed_during_the_handshake_is_not_misconfigured() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path());
    let one = start(listen_tls(tls(&authority.issue("one"), &authority)));
    let peer = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    one.send(&peer.local_addr().unwrap().to_string(), read(1, 2, 0));
    let connection = peer.accept().unwrap();
    drop(peer);
    drop(connection);
    one.wait_unreachable("refused", 1);
    one.recorder.with(|record| assert!(record.rejected.is_empty(), "{:?}", record.rejected));
}
