//! TLS on the client port and in the client commands.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use littleraft_api::authpb::permission::Type;
use littleraft_test_support::{Authority, Issued, Side, free_address, until};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::accounts::{Accounts, ROOT};
use crate::common::{Server, free_url, temp_dir};
use crate::ctl::{ctl, retry, text};

fn name(path: &Path) -> &str {
    path.to_str().expect("value should be UTF-8")
}

/// Starts a server that requires client certificates signed by `authority`.
fn server(certificate: &Issued, authority: &Authority) -> Server {
    Server::single_with(&[
        "--cert-file",
        name(&certificate.certificate),
        "--key-file",
        name(&certificate.key),
        "--trusted-ca-file",
        name(&authority.certificate()),
        "--client-cert-auth",
    ])
}

/// Puts a key and returns the command's output or error.
fn put(
    server: &Server,
    authority: &Authority,
    certificate: Option<&Issued>,
) -> Result<String, String> {
    let ca = authority.certificate();
    let mut flags = vec!["--endpoints", &server.client_url, "--cacert", name(&ca)];
    if let Some(certificate) = certificate {
        flags.extend(["--cert", name(&certificate.certificate), "--key", name(&certificate.key)]);
    }
    let output = ctl(&[&flags[..], &["put", "key", "x"]].concat());
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Waits until the server has a leader.
fn wait_until_serving(server: &Server, authority: &Authority, client: &Issued) {
    until("a put", || put(server, authority, Some(client)).is_ok());
}

#[test]
fn invalid_client_certificates_are_rejected_with_a_reason() {
    let dir = temp_dir();
    let authority = Authority::new(&dir.path().join("ours"));
    let foreign = Authority::new(&dir.path().join("theirs"));
    let server = server(&authority.issue("server"), &authority);
    // An idle connection must not block other handshakes.
    let address = server.client_url.trim_start_matches("https://");
    until("the port", || TcpStream::connect(address).is_ok());
    let _silent = TcpStream::connect(address);
    wait_until_serving(&server, &authority, &authority.issue("client"));
    let cases = [
        (
            None,
            "the server requires a client certificate: use --cert and --key",
            "the client needs a certificate signed by --trusted-ca-file (etcdctl: --cert and --key)",
        ),
        (
            Some(authority.issue_until("old", 2020)),
            "see the server's log for why it rejected the certificate in --cert",
            "certificate expired",
        ),
        (
            Some(foreign.issue("client")),
            "see the server's log for why it rejected the certificate in --cert",
            "or its CA must be added to that file",
        ),
    ];
    for (certificate, client_error, server_log) in cases {
        // The client reports the reason only if the rejection arrives within half a second.
        until(client_error, || {
            let rejected = put(&server, &authority, certificate.as_ref());
            let rejected = rejected.expect_err("certificate should be rejected");
            rejected.contains(client_error)
        });
        // The server logs the reason after it has rejected the client.
        until(server_log, || server.logged().contains(server_log));
    }
}

#[test]
fn client_explains_why_server_is_untrusted() {
    let dir = temp_dir();
    let authority = Authority::new(&dir.path().join("ours"));
    let foreign = Authority::new(&dir.path().join("theirs"));
    let client = authority.issue("client");
    let certificate = authority.issue("server");
    let server = server(&certificate, &authority);
    wait_until_serving(&server, &authority, &client);
    let rejected =
        put(&server, &foreign, Some(&client)).expect_err("unknown CA should be rejected");
    assert!(rejected.contains("use --cacert to specify the CA"), "{rejected}");
    authority.issue_until("server", 2020);
    let rejected = put(&server, &authority, Some(&client))
        .expect_err("expired certificate should be rejected");
    assert!(rejected.contains("the server needs a new"), "{rejected}");
    let plain = server.client_url.replace("https://", "http://");
    let rejected = text(&ctl(&["--endpoints", &plain, "put", "key", "x"]).stderr);
    assert!(rejected.contains("must start with https://"), "{rejected}");
    let plain = Server::single();
    retry(&plain.client_url, &["put", "key", "x"]);
    let secure = plain.client_url.replace("http://", "https://");
    let rejected = text(&ctl(&["--endpoints", &secure, "put", "key", "x"]).stderr);
    assert!(rejected.contains("connect with http://"), "{rejected}");
}

#[test]
fn replaced_certificates_apply_to_new_connections() {
    let dir = temp_dir();
    let before = Authority::new(&dir.path().join("before"));
    let certificate = before.issue("server");
    let server = server(&certificate, &before);
    wait_until_serving(&server, &before, &before.issue("client"));
    let after = Authority::new(&dir.path().join("after"));
    let new = after.issue("server");
    for (new, old) in [
        (&new.certificate, &certificate.certificate),
        (&new.key, &certificate.key),
        (&after.certificate(), &before.certificate()),
    ] {
        fs::copy(new, old).expect("path should be writable");
    }
    put(&server, &after, Some(&after.issue("client"))).expect("new CA should be accepted");
    put(&server, &after, Some(&before.issue("client"))).expect_err("old CA should be rejected");
}

#[test]
fn revoked_certificate_is_rejected() {
    let dir = temp_dir();
    let authority = Authority::new(&dir.path().join("ours"));
    let [ann, eve] = ["ann", "eve"].map(|name| authority.issue(name));
    let list = authority.revoke(&[]);
    let certificate = authority.issue("server");
    let ca = authority.certificate();
    let server = Server::single_with(&[
        "--cert-file",
        name(&certificate.certificate),
        "--key-file",
        name(&certificate.key),
        "--trusted-ca-file",
        name(&ca),
        "--client-crl-file",
        name(&list),
    ]);
    wait_until_serving(&server, &authority, &eve);
    authority.revoke(&[&eve]);
    put(&server, &authority, Some(&eve)).expect_err("revoked certificate should be rejected");
    until("the reason", || server.logged().contains("Revoked"));
    put(&server, &authority, Some(&ann)).expect("valid certificate should be accepted");
    // A file without a CRL must not be treated as an empty list.
    fs::copy(&ca, &list).expect("path should be writable");
    put(&server, &authority, Some(&eve)).expect_err("missing CRL should reject clients");
}

#[test]
fn auto_tls_certificate_can_be_trusted_by_clients() {
    let server = Server::single_with(&["--auto-tls"]);
    let generated = server.dir.path().join("data/fixtures/client/cert.pem");
    let with = |flags: &[&str]| {
        let endpoints = ["--endpoints", &server.client_url];
        ctl(&[&endpoints[..], flags, &["put", "key", "x"]].concat())
    };
    until("a put", || with(&["--cacert", name(&generated)]).status.success());
    assert!(with(&["--insecure-skip-tls-verify"]).status.success());
    let rejected = text(&with(&[]).stderr);
    assert!(rejected.contains("UnknownIssuer"), "{rejected}");
    let response = https_get(&server, &generated, "/version");
    assert!(response.contains("etcdserver"), "{response}");
}

/// etcd supports TLS and plaintext on the same port, so that a running cluster can migrate to TLS.
#[test]
fn one_port_serves_both_tls_and_plaintext() {
    let address = free_address().to_string();
    let socket = temp_dir();
    let path = socket.path().join("socket");
    let urls = [
        format!("http://{address},https://{address}"),
        format!("unix://{0},unixs://{0}", path.display()),
    ];
    let mut server = Server::single_with(&["--auto-tls"]);
    server.kill();
    server.set_flag("--listen-client-urls", &urls.join(","));
    server.restart();
    let generated = server.dir.path().join("data/fixtures/client/cert.pem");
    retry(&format!("http://{address}"), &["put", "key", "x"]);
    retry(&format!("unix://{}", path.display()), &["get", "key"]);
    let secure = format!("https://{address}");
    let output = ctl(&["--endpoints", &secure, "--cacert", name(&generated), "get", "key"]);
    assert_eq!(text(&output.stdout), "key\nx\n", "{output:?}");
}

/// Sends an HTTPS GET request and returns the response.
#[allow(deprecated, reason = "the server uses the same crypto provider")]
fn https_get(server: &Server, authority: &Path, path: &str) -> String {
    let mut roots = RootCertStore::empty();
    let root = CertificateDer::from_pem_file(authority).expect("certificate should parse");
    roots.add(root).expect("certificate should be a valid root");
    let config = ClientConfig::builder_with_provider(ring::default_provider().into());
    let config = config.with_safe_default_protocol_versions();
    let config = config
        .expect("provider should support the default TLS versions")
        .with_root_certificates(roots);
    let name = "localhost".try_into().expect("host name should be valid");
    let session = ClientConnection::new(config.with_no_client_auth().into(), name);
    let session = session.expect("TLS session should start");
    let address = server.client_url.trim_start_matches("https://");
    let stream = TcpStream::connect(address).expect("server should accept connections");
    let mut stream = StreamOwned::new(session, stream);
    let request = format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("request should be sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("server should respond");
    response
}

#[test]
fn peers_and_joining_members_use_tls() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path());
    let certificate = authority.issue("member");
    let ca = authority.certificate();
    let files = [
        "--peer-cert-file",
        name(&certificate.certificate),
        "--peer-key-file",
        name(&certificate.key),
        "--peer-trusted-ca-file",
        name(&ca),
    ];
    let [server, client] = [("server", Side::Server), ("client", Side::Client)]
        .map(|(name, side)| authority.issue_for(name, side));
    let separate = [
        "--peer-cert-file",
        name(&server.certificate),
        "--peer-key-file",
        name(&server.key),
        "--peer-client-cert-file",
        name(&client.certificate),
        "--peer-client-key-file",
        name(&client.key),
        "--peer-trusted-ca-file",
        name(&ca),
    ];
    for flags in [&files[..], &separate, &["--peer-auto-tls"]] {
        let servers = Server::three_with(flags);
        retry(&servers[0].client_url, &["put", "key", "x"]);
        assert_eq!(retry(&servers[1].client_url, &["get", "key"]), "key\nx\n");
        let peer_url = format!("https://{}", free_address());
        let plain = peer_url.replace("https://", "http://");
        // Members use TLS regardless of the scheme given here.
        let add = ["member", "add", "m3", "--peer-urls", &plain];
        retry(&servers[0].client_url, &add);
        let members = servers[0].flag("--initial-cluster");
        let fourth = Server::joining("m3", &peer_url, &members, flags);
        assert_eq!(retry(&fourth.client_url, &["get", "key"]), "key\nx\n");
        let listed = retry(&fourth.client_url, &["member", "list"]);
        assert_eq!(listed.matches("https://").count(), 4, "{listed}");
    }
}

/// Restarts the server with an additional port without TLS, and returns a client of that port.
fn accounts(server: &mut Server) -> Accounts {
    let plain = free_url();
    let urls = format!("{},{plain}", server.client_url);
    server.stop();
    server.set_flag("--listen-client-urls", &urls);
    server.restart();
    Accounts::at(&plain)
}

#[test]
fn certificate_common_name_identifies_the_user() {
    let dir = temp_dir();
    let authority = Authority::new(&dir.path().join("ours"));
    let mut server = server(&authority.issue("server"), &authority);
    let [root, ann, nobody] = ["root", "ann", "nobody"].map(|name| authority.issue(name));
    wait_until_serving(&server, &authority, &root);
    let accounts = accounts(&mut server);
    accounts.add_user("ann", None);
    accounts.add_role("reader");
    accounts.permit("reader", Type::Read, "key", "");
    accounts.grant("ann", "reader");
    accounts.enable_with_root();
    let ca = authority.certificate();
    let by = |certificate: &Issued, args: &[&str]| {
        let connection = ["--endpoints", &server.client_url, "--cacert", name(&ca)];
        let certificate =
            ["--cert", name(&certificate.certificate), "--key", name(&certificate.key)];
        let output = ctl(&[&connection, &certificate, args].concat());
        if output.status.success() { Ok(()) } else { Err(text(&output.stderr)) }
    };
    assert_eq!(by(&root, &["put", "key", "1"]), Ok(()));
    assert_eq!(by(&ann, &["get", "key"]), Ok(()));
    for (user, args) in [(&ann, &["put", "key", "2"][..]), (&nobody, &["get", "key"])] {
        let rejected = by(user, args).expect_err("request should be denied");
        assert!(rejected.contains("permission denied"), "{rejected}");
    }
}

#[test]
fn certificate_identifies_no_user_without_client_cert_auth() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path());
    let [certificate, root] = ["server", "root"].map(|name| authority.issue(name));
    let ca = authority.certificate();
    let mut server = Server::single_with(&[
        "--cert-file",
        name(&certificate.certificate),
        "--key-file",
        name(&certificate.key),
        "--trusted-ca-file",
        name(&ca),
        "--bcrypt-cost=4",
    ]);
    wait_until_serving(&server, &authority, &root);
    accounts(&mut server).enable_with_root();
    let rejected =
        put(&server, &authority, Some(&root)).expect_err("request without a password should fail");
    assert!(rejected.contains("user name is empty"), "{rejected}");
    let mut args = vec!["--cacert", name(&ca), "--cert", name(&root.certificate)];
    args.extend(["--key", name(&root.key), ROOT, "put", "key", "x"]);
    retry(&server.client_url, &args);
}

#[test]
fn unsupported_certificate_is_rejected_with_a_remedy() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path());
    let certificate = authority.issue_until("own", 2090);
    let client = authority.issue_until("client", 2090);
    // Declare that the certificate is signed with SHA-512. The algorithm is checked first.
    const ECDSA_WITH: [u8; 7] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03];
    let pem = pem::parse(std::fs::read(&client.certificate).unwrap()).unwrap();
    let mut der = pem.into_contents();
    for end in ECDSA_WITH.len()..der.len() {
        if der[..end].ends_with(&ECDSA_WITH) {
            der[end] = 4;
        }
    }
    std::fs::write(&client.certificate, pem::encode(&pem::Pem::new("CERTIFICATE", der))).unwrap();
    let server = server(&certificate, &authority);
    until("the remedy", || {
        put(&server, &authority, Some(&client)).is_err()
            && server.logged().contains("SHA-512 are not supported; reissue")
    });
}
