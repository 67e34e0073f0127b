//! The limits on the size and the duration of a request.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::Request;
use futures_util::stream;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use tokio::time::{Instant, timeout};

use crate::fixture::http::Client;
use crate::fixture::machines::{App, Counter};
use crate::fixture::{Hosts, TIMEOUT, TOKEN, admin, serve, wait};

const BYTES_MAX: usize = 16 << 10;

#[test]
fn oversized_body_is_rejected() {
    let hosts = Hosts::new();
    let (_builder, endpoint) = serve(hosts.initial::<Counter>(1, 1), admin());
    let client = Client::anonymous(&endpoint).with_token();
    let code = |path, bytes| client.request("POST", path, &" ".repeat(bytes)).unwrap().code;
    for path in ["/members", "/leader", "/timing"] {
        // A body within the limit is parsed, and rejected as invalid JSON.
        assert_eq!(code(path, BYTES_MAX), 400, "{path}");
        assert_eq!(code(path, BYTES_MAX + 1), 413, "{path}");
    }
}

#[test]
fn oversized_headers_are_rejected() {
    let hosts = Hosts::new();
    let (_builder, endpoint) = serve(hosts.initial::<Counter>(1, 1), admin());
    // Sending more would leave unread data, which resets the connection.
    let request = format!("{:x<BYTES_MAX$}", "GET /health HTTP/1.1\r\npadding: ");
    let response = Client::anonymous(&endpoint).send(&request);
    assert_eq!(response.unwrap().code, 431);
}

#[test]
fn stalled_connections_block_neither_a_probe_nor_a_stream() {
    let hosts = Hosts::new();
    let (builder, endpoint) = serve(hosts.initial::<Counter>(1, 1), admin());
    let client = Client::anonymous(&endpoint);
    let stream = client.clone().with_token().get("/dashboard/frames");
    // Unlike a silent connection, a stalled request gets a response if it times out.
    let stall = |_| {
        let mut stream = TcpStream::connect(&endpoint).unwrap();
        let head = format!(
            "POST /leader HTTP/1.1\r\n\
             Authorization: Bearer {TOKEN}\r\n\
             Content-Type: application/json\r\n\
             Content-Length: 1\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).unwrap();
        stream
    };
    let mut stalled: Vec<_> = (0..200).map(stall).collect();
    assert_eq!(client.get("/health").code, 200);
    let response = stalled[0].read(&mut [0]);
    assert!(!matches!(response, Ok(1)), "the oldest connection was kept");
    // The stream must still deliver the frames of a replica that starts only now.
    let replica = Counter::start(builder);
    assert!(stream.lines().any(|line| line.contains(r#""id":"1""#)));
    wait(replica.stop());
}

#[test]
fn idle_connections_do_not_interrupt_a_pending_backup() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    let (entered, has_entered) = mpsc::channel();
    let (release, released) = mpsc::channel::<()>();
    let _blocking = node.read_stale(move |_| (entered.send(()), released.recv()));
    has_entered.recv().unwrap();
    let client = Client::anonymous(&node.endpoint);
    let (sender, codes) = mpsc::channel();
    for (client, sender) in std::iter::repeat_n((client.clone().with_token(), sender), 2) {
        let code = move || client.request("GET", "/backup", "").map(|response| response.code);
        thread::spawn(move || sender.send(code().ok()));
    }
    // One request is rejected, because the other one is in progress.
    assert_eq!(codes.recv().unwrap(), Some(503));
    let _idle: Vec<_> = (0..200).map(|_| TcpStream::connect(&node.endpoint).unwrap()).collect();
    assert_eq!(client.get("/health").code, 200);
    drop(release);
    assert_eq!(codes.recv().unwrap(), Some(200));
}

#[tokio::test(start_paused = true)]
async fn stalled_request_times_out() {
    let hosts = Hosts::new();
    let (_builder, routes) = admin().attach(hosts.initial::<Counter>(1, 1)).unwrap();
    let service = TowerToHyperService::new(routes);
    let body = Body::from_stream(stream::pending::<std::io::Result<Bytes>>());
    let request = Request::post("/members")
        .header("authorization", format!("Bearer {TOKEN}"))
        .header("content-type", "application/json");
    let started_at = Instant::now();
    let response = timeout(10 * TIMEOUT, service.call(request.body(body).unwrap())).await;
    // The tool would retry after 503, although the request may have had an effect.
    assert_eq!(response.unwrap().unwrap().status(), 409);
    assert_eq!(started_at.elapsed(), Duration::from_secs(35));
}
