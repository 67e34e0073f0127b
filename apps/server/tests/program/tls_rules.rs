//! Checks which certificates, TLS versions and cipher suites are accepted on the client and peer
//! ports, and compares the results with those of a real etcd.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::Path;

use apps_common::tls::trust::pem::{certificates, key};
use apps_common::tls::trust::{Trust, provider_with};
use littleraft_test_support::{Authority, Issued, skipped, until};
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, date_time_ymd};
use tempfile::TempDir;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::common::timeouts::BOUND;
use crate::common::{Server, temp_dir};
use crate::ctl::{ctl, soon};

const TLS13: u16 = 0x1301;
/// TLS 1.2 cipher suites.
const AES: u16 = 0xc02c;
const CHACHA: u16 = 0xcca9;

/// A certificate authority and a server certificate signed by it.
struct Site {
    authority: Authority,
    own: Issued,
    folder: TempDir,
}

impl Site {
    fn new() -> Self {
        let folder = temp_dir();
        let authority = Authority::new(folder.path());
        let own = authority.issue("member");
        Self {
            authority,
            own,
            folder,
        }
    }

    /// Returns the flags that enable TLS on both ports, together with `more`.
    fn flags(&self, more: &[&str]) -> Vec<String> {
        let files = [
            ("cert-file", &self.own.certificate),
            ("key-file", &self.own.key),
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
    fn on_both(&self, more: &[&str], check: impl Fn(&str, &str)) {
        let flags = self.flags(more);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let check = |server: Server| check(&server.client_url, &server.flag("--listen-peer-urls"));
        check(Server::ours_with(&flags));
        match std::env::var_os("LITTLE_RAFT_ETCD") {
            Some(etcd) => check(Server::etcd_with(Path::new(&etcd), &flags)),
            None => skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path"),
        }
    }

    /// Returns `true` if the port at `url` accepts a client that offers only `suite`.
    fn gets_in(&self, url: &str, own: &Issued, suite: u16) -> bool {
        let read = |path: &Path| certificates(path).expect("PEM file should be readable");
        let trust = Trust {
            authorities: read(&self.authority.certificate()),
            ..Trust::default()
        };
        let config = ClientConfig::builder_with_provider(provider_with(&[suite]).into())
            .with_safe_default_protocol_versions()
            .expect("cipher suite should be supported")
            .dangerous()
            .with_custom_certificate_verifier(trust.server_verifier().expect("CA should be valid"))
            .with_client_auth_cert(
                read(&own.certificate),
                key(&own.key).expect("PEM file should be readable"),
            );
        let name = "localhost".try_into().expect("host name should be valid");
        let session = ClientConnection::new(
            config.expect("key should match the certificate").into(),
            name,
        );
        let address = url.trim_start_matches("https://");
        until("the port", || TcpStream::connect(address).is_ok());
        let socket = TcpStream::connect(address).expect("server should accept connections");
        socket
            .set_read_timeout(Some(BOUND))
            .expect("timeout should be set");
        let mut stream = StreamOwned::new(session.expect("TLS session should start"), socket);
        // The server rejects a client by sending a TLS alert. If it accepts the client, it either
        // responds or, on the peer port, closes the connection because this request is not a peer
        // handshake.
        let request = format!("GET /version HTTP/1.0\r\nFiller: {:200}x\r\n\r\n", "");
        let sent = stream.write_all(request.as_bytes());
        let answer = sent.and_then(|()| stream.read(&mut [0]));
        !answer.is_err_and(|error| error.kind() == ErrorKind::InvalidData)
    }

    /// Starts three members with these flags, and puts a key with our own client.
    fn three_agree(&self, more: &[&str]) {
        let flags = self.flags(more);
        // The client that disables elections has no certificate.
        let three =
            Server::three_with_elections(&flags.iter().map(String::as_str).collect::<Vec<_>>());
        let put = [
            format!("--cacert={}", self.authority.certificate().display()),
            format!("--cert={}", self.own.certificate.display()),
            format!("--key={}", self.own.key.display()),
        ];
        soon(
            &three[0].client_url,
            &[&put[0], &put[1], &put[2], "put", "key", "x"],
        );
    }
}

/// Waits until the server responds to a client request. An open peer port is not sufficient,
/// because the server briefly binds that port during startup to check that it is free.
fn wait_for(site: &Site, client: &str, own: &Issued) {
    let flags = [
        format!("--endpoints={client}"),
        format!("--cacert={}", site.authority.certificate().display()),
        format!("--cert={}", own.certificate.display()),
        format!("--key={}", own.key.display()),
    ];
    let get = [&flags[0][..], &flags[1], &flags[2], &flags[3], "get", "key"];
    until("the server", || ctl(&get).status.success());
}

#[test]
fn versions_and_cipher_suites_are_restricted_on_both_ports() {
    let site = Site::new();
    // Little Raft does not support the second suite in this list. The third suite is included
    // because etcd requires it. It differs from the suite in the `AES` constant.
    let suites = "--cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_RSA_WITH_AES_128_CBC_SHA,\
        TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    for (flag, expected) in [
        ("--tls-min-version=TLS1.3", [true, false, false]),
        ("--tls-max-version=TLS1.2", [false, true, true]),
        (suites, [true, false, true]),
    ] {
        site.on_both(&[flag], |client, peer| {
            wait_for(&site, client, &site.own);
            for url in [client, peer] {
                let got_in = [TLS13, AES, CHACHA].map(|suite| site.gets_in(url, &site.own, suite));
                assert_eq!(got_in, expected, "{flag} at {url}");
            }
        });
    }
    site.three_agree(&["--tls-max-version=TLS1.2"]);
}

#[test]
fn server_without_usable_cipher_suite_does_not_start() {
    for (flags, says) in [
        (
            &["--cipher-suites=TLS_RSA_WITH_RC4_128_SHA"][..],
            "contains no supported suite",
        ),
        (
            &["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
            "no usable TLS version",
        ),
        (&["--tls-min-version=TLS1.1"], "TLS1.2, TLS1.3"),
    ] {
        let mut server = Server::ours_with(flags);
        until("the server to exit", || server.exit_status().is_some());
        assert!(server.logged().contains(says), "{}", server.logged());
    }
}

#[test]
fn only_certificates_with_allowed_names_are_accepted() {
    let mut site = Site::new();
    let with_host = |name: &str, host: &str| {
        let host = CertificateParams::new([host.to_owned()]).expect("host name should be valid");
        let add = |params: &mut CertificateParams| {
            params.subject_alt_names.extend(host.subject_alt_names)
        };
        site.authority.issue_with(name, add)
    };
    let good = with_host("member", "a.example.com");
    let wild = with_host("wild", "*.example.com");
    let other = with_host("a.example.com", "b.example.com");
    site.own = good.clone();
    let hosts = "--client-cert-allowed-hostname=x.example.org,a.example.com";
    for (flag, at_peer_port) in [
        ("--peer-cert-allowed-cn=nobody,member", [true, false, false]),
        (
            "--peer-cert-allowed-hostname=a.example.com",
            [true, true, false],
        ),
        (
            "--peer-cert-allowed-hostname=*.example.com",
            [false, true, false],
        ),
    ] {
        site.on_both(&[hosts, flag], |client, peer| {
            wait_for(&site, client, &good);
            let get_in = |url| [&good, &wild, &other].map(|own| site.gets_in(url, own, AES));
            assert_eq!(get_in(client), [true, true, false]);
            assert_eq!(get_in(peer), at_peer_port, "{flag}");
        });
    }
    site.three_agree(&["--peer-cert-allowed-cn=member"]);
}

#[test]
fn only_clients_with_allowed_common_names_are_accepted() {
    let site = Site::new();
    let flags = site.flags(&["--client-cert-allowed-cn=ann,bob"]);
    let server = Server::ours_with(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    let gets_in = |name| site.gets_in(&server.client_url, &site.authority.issue(name), AES);
    assert_eq!(["bob", "root"].map(gets_in), [true, false]);
}

#[test]
fn revoked_peer_is_rejected() {
    let site = Site::new();
    let lost = site.authority.issue("lost");
    let list = site.authority.revoke(&[&lost]);
    let flags = site.flags(&[&format!("--peer-crl-file={}", list.display())]);
    let server = Server::ours_with(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    wait_for(&site, &server.client_url, &site.own);
    let peer = server.flag("--listen-peer-urls");
    assert_eq!(
        [&site.own, &lost].map(|own| site.gets_in(&peer, own, AES)),
        [true, false]
    );
}

#[test]
fn ca_certificate_is_accepted_as_leaf_certificate() {
    let mut site = Site::new();
    let issue = |by: &Authority, name: &str, change: fn(&mut CertificateParams)| {
        by.issue_with(name, |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            change(params);
        })
    };
    let ours = &site.authority;
    let theirs = &Authority::new(&site.folder.path().join("theirs"));
    let only_server = |params: &mut CertificateParams| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    };
    let cases = [
        (issue(ours, "good", |_| {}), true),
        (ours.own(), true),
        (theirs.own(), false),
        (issue(theirs, "foreign", |_| {}), false),
        (
            issue(ours, "old", |params| {
                params.not_after = date_time_ymd(2020, 1, 1)
            }),
            false,
        ),
        (issue(ours, "server", only_server), false),
    ];
    site.on_both(&[], |client, peer| {
        wait_for(&site, client, &site.own);
        for (own, expected) in &cases {
            let got_in = [client, peer].map(|url| site.gets_in(url, own, AES));
            assert_eq!(got_in, [*expected; 2], "{own:?}");
        }
    });
    // The members and the command-line client also accept this certificate as a server certificate.
    site.own = cases[0].0.clone();
    site.three_agree(&[]);
}
