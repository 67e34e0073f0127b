//! Checks which certificates, TLS versions and cipher suites are accepted on the client and peer
//! ports, and compares the results with those of a real etcd.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::Path;

use littleraft_cli::trust::{Trust, provider_with};
use littleraft_input::pem::{certificates, key};
use littleraft_test_support::{Authority, Issued, skipped, until};
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, date_time_ymd};
use tempfile::TempDir;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::common::timeouts::TEST_TIMEOUT;
use crate::common::{Server, temp_dir};
use crate::ctl::{ctl, retry};

const TLS13: u16 = 0x1301;
/// TLS 1.2 cipher suites.
const AES: u16 = 0xc02c;
const CHACHA: u16 = 0xcca9;

/// A certificate authority and a server certificate signed by it.
struct Pki {
    authority: Authority,
    certificate: Issued,
    dir: TempDir,
}

impl Pki {
    fn new() -> Self {
        let dir = temp_dir();
        let authority = Authority::new(dir.path());
        let certificate = authority.issue("member");
        Self { authority, certificate, dir }
    }

    /// Returns the flags that enable TLS on both ports, together with `more`.
    fn flags(&self, more: &[&str]) -> Vec<String> {
        let files = [
            ("cert-file", &self.certificate.certificate),
            ("key-file", &self.certificate.key),
            ("trusted-ca-file", &self.authority.certificate()),
        ];
        let mut flags: Vec<String> = more.iter().map(|flag| (*flag).into()).collect();
        for side in ["", "peer-"] {
            for (flag, file) in files {
                flags.extend([format!("--{side}{flag}"), file.display().to_string()]);
            }
        }
        flags
    }

    /// Runs `check` twice: first with the client and peer URLs of a Little Raft server, and then
    /// with the URLs of an etcd server.
    fn on_both_ports(&self, more: &[&str], check: impl Fn(&str, &str)) {
        let flags = self.flags(more);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let check = |server: Server| check(&server.client_url, &server.flag("--listen-peer-urls"));
        check(Server::single_with(&flags));
        match std::env::var_os("LITTLE_RAFT_ETCD") {
            Some(etcd) => check(Server::etcd_with(Path::new(&etcd), &flags)),
            None => skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path"),
        }
    }

    /// Returns `true` if the port at `url` accepts a client that offers only `suite`.
    fn accepts(&self, url: &str, certificate: &Issued, suite: u16) -> bool {
        let read = |path: &Path| certificates(path).expect("PEM file should be readable");
        let trust = Trust { authorities: read(&self.authority.certificate()), ..Trust::default() };
        let config = ClientConfig::builder_with_provider(provider_with(&[suite]).into())
            .with_safe_default_protocol_versions()
            .expect("cipher suite should be supported")
            .dangerous()
            .with_custom_certificate_verifier(trust.server_verifier().expect("CA should be valid"))
            .with_client_auth_cert(
                read(&certificate.certificate),
                key(&certificate.key).expect("PEM file should be readable"),
            );
        let name = "localhost".try_into().expect("host name should be valid");
        let session =
            ClientConnection::new(config.expect("key should match the certificate").into(), name);
        let address = url.trim_start_matches("https://");
        until("the port", || TcpStream::connect(address).is_ok());
        let socket = TcpStream::connect(address).expect("server should accept connections");
        socket.set_read_timeout(Some(TEST_TIMEOUT)).expect("timeout should be set");
        let mut stream = StreamOwned::new(session.expect("TLS session should start"), socket);
        // The server rejects a client by sending a TLS alert. If it accepts the client, it either
        // responds or, on the peer port, closes the connection because this request is not a peer
        // handshake.
        let request = format!("GET /version HTTP/1.0\r\nFiller: {:200}x\r\n\r\n", "");
        let sent = stream.write_all(request.as_bytes());
        let response = sent.and_then(|()| stream.read(&mut [0]));
        !response.is_err_and(|error| error.kind() == ErrorKind::InvalidData)
    }

    /// Starts three members with these flags, and puts a key with our own client.
    fn assert_replicates(&self, more: &[&str]) {
        let flags = self.flags(more);
        // The client that disables elections has no certificate.
        let servers =
            Server::three_with_elections(&flags.iter().map(String::as_str).collect::<Vec<_>>());
        let put = [
            format!("--cacert={}", self.authority.certificate().display()),
            format!("--cert={}", self.certificate.certificate.display()),
            format!("--key={}", self.certificate.key.display()),
        ];
        retry(&servers[0].client_url, &[&put[0], &put[1], &put[2], "put", "key", "x"]);
    }
}

/// Waits until the server responds to a client request. An open peer port is not sufficient,
/// because the server briefly binds that port during startup to check that it is free.
fn wait_for(pki: &Pki, client: &str, certificate: &Issued) {
    let flags = [
        format!("--endpoints={client}"),
        format!("--cacert={}", pki.authority.certificate().display()),
        format!("--cert={}", certificate.certificate.display()),
        format!("--key={}", certificate.key.display()),
    ];
    let get = [&flags[0][..], &flags[1], &flags[2], &flags[3], "get", "key"];
    until("the server", || ctl(&get).status.success());
}

#[test]
fn versions_and_cipher_suites_are_restricted_on_both_ports() {
    let pki = Pki::new();
    // Little Raft does not support the second suite in this list. The third suite is included
    // because etcd requires it. It differs from the suite in the `AES` constant.
    let suites = "--cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_RSA_WITH_AES_128_CBC_SHA,\
        TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    for (flag, expected) in [
        ("--tls-min-version=TLS1.3", [true, false, false]),
        ("--tls-max-version=TLS1.2", [false, true, true]),
        (suites, [true, false, true]),
    ] {
        pki.on_both_ports(&[flag], |client, peer| {
            wait_for(&pki, client, &pki.certificate);
            for url in [client, peer] {
                let accepted =
                    [TLS13, AES, CHACHA].map(|suite| pki.accepts(url, &pki.certificate, suite));
                assert_eq!(accepted, expected, "{flag} at {url}");
            }
        });
    }
    pki.assert_replicates(&["--tls-max-version=TLS1.2"]);
}

#[test]
fn server_without_usable_cipher_suite_does_not_start() {
    for (flags, expected) in [
        (&["--cipher-suites=TLS_RSA_WITH_RC4_128_SHA"][..], "contains no supported suite"),
        (&["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"], "no usable TLS version"),
        (&["--tls-min-version=TLS1.1"], "TLS1.2, TLS1.3"),
    ] {
        let mut server = Server::single_with(flags);
        until("the server to exit", || server.exit_status().is_some());
        assert!(server.logged().contains(expected), "{}", server.logged());
    }
}

#[test]
fn only_certificates_with_allowed_names_are_accepted() {
    let mut pki = Pki::new();
    let with_host = |name: &str, host: &str| {
        let host = CertificateParams::new([host.to_owned()]).expect("host name should be valid");
        let add = |params: &mut CertificateParams| {
            params.subject_alt_names.extend(host.subject_alt_names)
        };
        pki.authority.issue_with(name, add)
    };
    let matching = with_host("member", "a.example.com");
    let wildcard = with_host("wild", "*.example.com");
    let other = with_host("a.example.com", "b.example.com");
    pki.certificate = matching.clone();
    let hosts = "--client-cert-allowed-hostname=x.example.org,a.example.com";
    for (flag, expected_at_peer_port) in [
        ("--peer-cert-allowed-cn=nobody,member", [true, false, false]),
        ("--peer-cert-allowed-hostname=a.example.com", [true, true, false]),
        ("--peer-cert-allowed-hostname=*.example.com", [false, true, false]),
    ] {
        pki.on_both_ports(&[hosts, flag], |client, peer| {
            wait_for(&pki, client, &matching);
            let accepted = |url| {
                [&matching, &wildcard, &other].map(|certificate| pki.accepts(url, certificate, AES))
            };
            assert_eq!(accepted(client), [true, true, false]);
            assert_eq!(accepted(peer), expected_at_peer_port, "{flag}");
        });
    }
    pki.assert_replicates(&["--peer-cert-allowed-cn=member"]);
}

#[test]
fn only_clients_with_allowed_common_names_are_accepted() {
    let pki = Pki::new();
    let flags = pki.flags(&["--client-cert-allowed-cn=ann,bob"]);
    let server = Server::single_with(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    let accepts = |name| pki.accepts(&server.client_url, &pki.authority.issue(name), AES);
    assert_eq!(["bob", "root"].map(accepts), [true, false]);
}

#[test]
fn revoked_peer_is_rejected() {
    let pki = Pki::new();
    let lost = pki.authority.issue("lost");
    let list = pki.authority.revoke(&[&lost]);
    let flags = pki.flags(&[&format!("--peer-crl-file={}", list.display())]);
    let server = Server::single_with(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    wait_for(&pki, &server.client_url, &pki.certificate);
    let peer = server.flag("--listen-peer-urls");
    assert_eq!(
        [&pki.certificate, &lost].map(|certificate| pki.accepts(&peer, certificate, AES)),
        [true, false]
    );
}

#[test]
fn ca_certificate_is_accepted_as_leaf_certificate() {
    let mut pki = Pki::new();
    let issue = |by: &Authority, name: &str, change: fn(&mut CertificateParams)| {
        by.issue_with(name, |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            change(params);
        })
    };
    let ours = &pki.authority;
    let foreign = &Authority::new(&pki.dir.path().join("theirs"));
    let only_server = |params: &mut CertificateParams| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    };
    let cases = [
        (issue(ours, "good", |_| {}), true),
        (ours.own(), true),
        (foreign.own(), false),
        (issue(foreign, "foreign", |_| {}), false),
        (issue(ours, "old", |params| params.not_after = date_time_ymd(2020, 1, 1)), false),
        (issue(ours, "server", only_server), false),
    ];
    pki.on_both_ports(&[], |client, peer| {
        wait_for(&pki, client, &pki.certificate);
        for (certificate, expected) in &cases {
            let accepted = [client, peer].map(|url| pki.accepts(url, certificate, AES));
            assert_eq!(accepted, [*expected; 2], "{certificate:?}");
        }
    });
    // The members and the command-line client also accept this certificate as a server certificate.
    pki.certificate = cases[0].0.clone();
    pki.assert_replicates(&[]);
}
