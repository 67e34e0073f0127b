//! The limits on the size and the duration of a request.

use std::future::pending;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::Request;
use axum::routing::{get, post};
use futures_util::stream;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::fixture::http::Client;
use crate::fixture::machines::Counter;
use crate::fixture::{Hosts, TIMEOUT, TOKEN, admin, assert_contains, serve};

const BYTES_MAX: usize = 16 << 10;

#[test]
fn oversized_body_is_rejected() {
    let hosts = Hosts::new();
    let admin = admin().routes(Router::new().route("/application", post(async |_: Bytes| ())));
    let (_builder, endpoint) = serve(hosts.initial::<Counter>(1, 1), admin);
    let client = Client::anonymous(&endpoint).with_token();
    let code = |path, bytes| {
        client
            .request("POST", path, &" ".repeat(bytes))
            .unwrap()
            .code
    };
    assert_eq!(code("/application", BYTES_MAX), 200);
    for path in ["/members", "/leader", "/timing", "/application"] {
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
    let (sender, chunk) = watch::channel(());
    let stream = async move || {
        let mut chunk = chunk.clone();
        Body::from_stream(stream::once(async move {
            chunk.changed().await.map(|()| "end")
        }))
    };
    let admin = admin().routes(Router::new().route("/stream", get(stream)));
    let (_builder, endpoint) = serve(hosts.initial::<Counter>(1, 1), admin);
    let client = Client::anonymous(&endpoint);
    let stream = client.clone().with_token().get("/stream");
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
    sender.send_replace(());
    assert_contains(&stream.text(), "end");
}

#[tokio::test(start_paused = true)]
async fn stalled_handler_or_body_times_out() {
    let hosts = Hosts::new();
    let admin = admin().routes(Router::new().route("/application", post(pending::<()>)));
    let (_builder, routes) = admin.attach(hosts.initial::<Counter>(1, 1)).unwrap();
    let service = TowerToHyperService::new(routes);
    for path in ["/application", "/members"] {
        let body = Body::from_stream(stream::pending::<std::io::Result<Bytes>>());
        let request = Request::post(path)
            .header("authorization", format!("Bearer {TOKEN}"))
            .header("content-type", "application/json");
        let started_at = Instant::now();
        let response = timeout(10 * TIMEOUT, service.call(request.body(body).unwrap())).await;
        // The tool would retry after 503, although the request may have had an effect.
        assert_eq!(response.unwrap().unwrap().status(), 409, "{path}");
        assert_eq!(started_at.elapsed(), Duration::from_secs(35));
    }
}
