//! Tests for cross-origin requests from browsers, and for the flags that restrict such requests.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use axum::http::{Request, StatusCode};
use littleraft_test_support::{free_address, skipped, until};
use tonic::body::Body;
use tower::Service;

use crate::common::hostile::HTTP_2;
use crate::common::timeouts::{TEST_TIMEOUT, block_on};
use crate::common::{Server, TWO_AND_A_WITNESS};
use crate::ctl::{ctl, retry, text};

const PUT: &str = "/etcdserverpb.KV/Put";
/// A gRPC message that puts the key `k`.
const PUT_MESSAGE: &str = "\0\0\0\0\x03\x0a\x01k";
const PUT_JSON: &str = r#"{"key":"aw=="}"#;
const LOCAL: &str = "Host: localhost";
const ALLOWED_ORIGIN: &str = "http://friend.example:8000";

/// Sends an HTTP/1.1 request and returns the response in lowercase.
fn send_request(address: &str, line: &str, headers: &[&str], body: &str) -> String {
    until("the port", || TcpStream::connect(address).is_ok());
    let mut stream = TcpStream::connect(address).expect("server should accept connections");
    stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("timeout should be set");
    let headers = headers.join("\r\n");
    let length = body.len();
    let request = format!(
        "{line} HTTP/1.1\r\n{headers}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).expect("request should be sent");
    let mut response = Vec::new();
    // A server that has not read the body may reset the connection after responding.
    drop(stream.read_to_end(&mut response));
    text(&response).to_lowercase()
}

fn code(response: &str) -> &str {
    response.split(' ').nth(1).unwrap_or(response)
}

/// Puts a key over HTTP/2 with the given headers.
fn put_by_http2(server: &Server, headers: &[(&str, &str)]) -> StatusCode {
    let mut request = Request::post(format!("{}{PUT}", server.client_url));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::new(PUT_MESSAGE.to_owned()));
    block_on(async {
        let mut channel = server.channel().await;
        let ready = std::future::poll_fn(|context| channel.poll_ready(context));
        ready.await.expect("channel should be ready");
        let response = channel.call(request.expect("request should be valid")).await;
        response.expect("request should succeed").status()
    })
}

fn has_key(server: &Server) -> bool {
    !retry(&server.client_url, &["get", "k"]).is_empty()
}

fn start_server(flags: &[&str]) -> Server {
    let server = Server::single_with(flags);
    assert!(!has_key(&server));
    server
}

#[test]
fn only_grpc_reaches_the_services() {
    let server = start_server(&["--cors=*"]);
    for kind in ["text/plain", "application/grpc"] {
        let headers = [LOCAL, &format!("Content-Type: {kind}")];
        let line = format!("POST {PUT}");
        let response = send_request(server.address(), &line, &headers, PUT_MESSAGE);
        assert_eq!(code(&response), "404", "{kind}");
    }
    for kind in ["text/plain", "application/grpc-web", "application/grpcx"] {
        let response = put_by_http2(&server, &[("content-type", kind)]);
        assert_eq!(response, StatusCode::NOT_FOUND, "{kind}");
    }
    let browser_headers = [("content-type", "application/grpc"), ("origin", ALLOWED_ORIGIN)];
    assert_eq!(put_by_http2(&server, &browser_headers), StatusCode::FORBIDDEN);
    assert!(!has_key(&server));
    put_by_http2(&server, &[("content-type", "application/grpc+proto")]);
    assert!(has_key(&server));
}

#[test]
fn cross_origin_requests_require_cors_flag() {
    let form = "Content-Type: application/x-www-form-urlencoded";
    let put = |server: &Server, headers: &[&str]| {
        let headers = [&[form], headers].concat();
        send_request(server.address(), "POST /v3/kv/put", &headers, PUT_JSON)
    };
    let closed = start_server(&[]);
    let open = start_server(&[&format!("--cors={ALLOWED_ORIGIN}")]);
    for server in [&closed, &open] {
        for headers in [
            [LOCAL, "Origin: http://evil.example"],
            [LOCAL, "Origin: null"],
            // DNS rebinding: the attacker's name resolves to the server's address.
            ["Host: evil.example", "Origin: http://evil.example"],
        ] {
            assert_eq!(code(&put(server, &headers)), "403", "{headers:?}");
        }
        assert!(!has_key(server));
    }
    assert_eq!(code(&put(&closed, &[LOCAL])), "200", "curl sends this");
    let response = put(&open, &[LOCAL, &format!("Origin: {ALLOWED_ORIGIN}")]);
    assert!(response.contains(&format!("access-control-allow-origin: {ALLOWED_ORIGIN}")));
    assert!(has_key(&closed) && has_key(&open));
}

#[test]
fn http_restrictions_match_etcd() {
    let cors = format!("--cors={ALLOWED_ORIGIN}");
    let origin = format!("Origin: {ALLOWED_ORIGIN}");
    let restricting = [&cors, "--host-whitelist=localhost,::1", "--enable-grpc-gateway=false"];
    let open = ["--cors=*", "--host-whitelist=*", "--enable-grpc-gateway"];
    let evil = "Host: evil.example";
    let check = |start: &dyn Fn(&[&str]) -> Server| {
        let restricted = start(&restricting);
        let open = start(&open);
        assert!(!has_key(&restricted) && !has_key(&open), "gRPC should be unrestricted");
        for (server, line, headers, expected, reader) in [
            (&restricted, "GET /version", &[LOCAL][..], "200", None),
            (&restricted, "GET /version", &["Host: [::1]:1"], "200", None),
            (&restricted, "GET /version", &[evil], "421", None),
            (&restricted, "POST /v3/kv/put", &[LOCAL], "404", None),
            (&restricted, "OPTIONS /v3/kv/put", &[LOCAL, &origin], "200", Some(ALLOWED_ORIGIN)),
            (&open, "POST /v3/kv/put", &[evil, &origin], "200", Some("*")),
        ] {
            let response = send_request(server.address(), line, headers, PUT_JSON);
            let mut lines = response.lines();
            let shared = lines.find_map(|line| line.strip_prefix("access-control-allow-origin: "));
            assert_eq!((code(&response), shared), (expected, reader), "{line} {headers:?}");
        }
    };
    check(&Server::single_with);
    match std::env::var_os("LITTLE_RAFT_ETCD") {
        Some(etcd) => check(&|flags| Server::etcd_with(Path::new(&etcd), flags)),
        None => skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path"),
    }
}

#[test]
fn dashboard_rejects_unknown_hosts_and_origins() {
    let dashboard = free_address().to_string();
    let mut server = start_server(&[&format!("--listen-dashboard-urls=http://{dashboard}")]);
    let about =
        |headers: &[&str]| code(&send_request(&dashboard, "GET /about", headers, "")).to_owned();
    assert_eq!(about(&["Host: 10.0.0.1:8080"]), "200");
    assert_eq!(about(&[LOCAL, "Origin: http://localhost"]), "200");
    assert_eq!(about(&[LOCAL, "Origin: http://evil.example"]), "403");
    assert_eq!(about(&["Host: proxy.example"]), "421");
    server.kill();
    server.set_flag("--host-whitelist", "proxy.example");
    server.restart();
    assert!(!has_key(&server));
    assert_eq!(about(&["Host: proxy.example"]), "200");
}

#[test]
fn each_port_serves_only_its_own_endpoints() {
    let http = free_address().to_string();
    let metrics = free_address().to_string();
    let server = start_server(&[
        &format!("--listen-client-http-urls=http://{http}"),
        &format!("--listen-metrics-urls=http://{metrics}"),
    ]);
    for (address, version, gateway) in
        [(server.address(), "404", "404"), (&http, "200", "200"), (&metrics, "200", "404")]
    {
        let output = send_request(address, "GET /version", &[LOCAL], "");
        let put = send_request(address, "POST /v3/kv/put", &[LOCAL], PUT_JSON);
        assert_eq!((code(&output), code(&put)), (version, gateway), "{address}");
    }
    for address in [&http, &metrics] {
        assert!(!ctl(&["--endpoints", address, "get", "k"]).status.success());
    }
}

#[test]
fn witness_restricts_its_ports_like_other_members() {
    let mut servers = Server::cluster(TWO_AND_A_WITNESS);
    let witness = &mut servers[2];
    let metrics = free_address().to_string();
    witness.kill();
    witness.set_flag("--listen-metrics-urls", &format!("http://{metrics}"));
    witness.set_flag("--host-whitelist", "localhost");
    witness.restart();
    let status = "POST /v3/maintenance/status";
    for (address, headers, expected) in [
        (witness.address(), &[LOCAL][..], "200"),
        (witness.address(), &["Host: evil.example"], "421"),
        (witness.address(), &[LOCAL, "Origin: null"], "403"),
        (&metrics, &[LOCAL], "404"),
    ] {
        let response = send_request(address, status, headers, "{}");
        assert_eq!(code(&response), expected, "{address} {headers:?}");
    }
}

#[test]
fn stream_and_learner_limits_are_enforced() {
    let server = start_server(&["--max-concurrent-streams=7", "--max-learners=0"]);
    let mut stream =
        TcpStream::connect(server.address()).expect("server should accept connections");
    stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("timeout should be set");
    stream.write_all(HTTP_2).expect("request should be sent");
    let mut head = [0; 9];
    stream.read_exact(&mut head).expect("SETTINGS frame should arrive");
    let mut settings = vec![0; head[2].into()];
    stream.read_exact(&mut settings).expect("SETTINGS frame should arrive");
    // SETTINGS_MAX_CONCURRENT_STREAMS has the identifier 3.
    assert!(settings.chunks(6).any(|setting| setting == [0, 3, 0, 0, 0, 7]));

    let add = ["member", "add", "m", "--learner", "--peer-urls=http://127.0.0.1:9"];
    let rejected = ctl(&[&["--endpoints", &server.client_url], &add[..]].concat());
    assert!(!rejected.status.success(), "{rejected:?}");
    assert!(text(&rejected.stderr).contains("learner"), "{rejected:?}");
}
