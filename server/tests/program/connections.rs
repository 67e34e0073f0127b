//! When connections would exceed the open file limit, the server closes the connections of
//! unauthenticated clients, so that it can still open its log files.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest};
use littleraft_test_support::{eventually_async, until};
#[cfg(target_os = "linux")]
use rustix::process::{Resource, Rlimit, getrlimit, prlimit, setrlimit};
use tonic::transport::Channel;

use crate::common::Server;
use crate::common::hostile::HTTP_2;
use crate::common::timeouts::{self, block_on};

const FILES: usize = 200;
/// The number of connections to open. It exceeds the open file limit, but the excess connections
/// still fit in the listen backlog.
const FLOOD: usize = FILES + 20;

#[cfg(target_os = "linux")]
const SILENT: usize = 10_000;
/// The memory budget for an idle connection, in bytes.
#[cfg(target_os = "linux")]
const SILENT_BYTES: u64 = 16 << 10;

async fn put(kv: &mut KvClient<Channel>, key: String) {
    let request = PutRequest {
        key: key.into(),
        value: Bytes::from(vec![b'x'; 100 << 10]),
        ..PutRequest::default()
    };
    kv.put(request).await.expect("put should succeed despite other connections");
}

#[test]
fn incomplete_requests_block_neither_replica_nor_clients() {
    let mut server = Server::single_with_file_limit(FILES);
    let address = server.client_url.replace("http://", "");
    block_on(async {
        let mut kv = server.kv().await;
        put(&mut kv, "first".into()).await;
        let half_sent: Vec<TcpStream> = (0..FLOOD)
            .map(|_| {
                let mut stream = TcpStream::connect(&address).expect("connection should be queued");
                stream.write_all(b"GET /hea").expect("request should be sent");
                stream
            })
            .collect();
        // These writes fill several log segments, each of which requires a new file.
        for number in 0..30 {
            put(&mut kv, format!("key{number}")).await;
        }
        let segments = fs::read_dir(server.dir.path().join("data")).expect("path should exist");
        let names = segments.map(|entry| entry.expect("path should be readable").file_name());
        let segments = names.filter(|name| name.to_string_lossy().ends_with(".wal"));
        assert!(segments.count() > 2, "the log should have grown");
        // A new client evicts one of them.
        let served = async { put(&mut server.kv().await, "late".into()).await };
        let served = tokio::time::timeout(Duration::from_secs(20), served).await;
        served.expect("new client should not wait for the idle timeout");
        put(&mut kv, "last".into()).await;
        drop(half_sent);
    });
    let exit_status = server.exit_status();
    assert_eq!(exit_status, None, "the server should still be running");
    let warning = "new clients must wait";
    until(warning, || server.logged().contains(warning));
}

/// The server inherits this test's open file limit.
#[cfg(target_os = "linux")]
#[test]
fn idle_connections_use_little_memory_and_block_nothing() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let limit = Rlimit { current: maximum, maximum };
    setrlimit(Resource::Nofile, limit).expect("raising the soft limit should be allowed");
    // The server limits the number of client connections to half of its open file limit.
    let limit = maximum.map_or(SILENT, |files| files as usize / 2 - 100);
    let server = Server::single();
    let address = server.client_url.replace("http://", "");
    block_on(async {
        let mut kv = server.kv().await;
        put(&mut kv, "first".into()).await;
        let before = server.memory();
        let connect = |_| TcpStream::connect(&address).expect("connection should succeed");
        let silent: Vec<TcpStream> = (0..SILENT.min(limit)).map(connect).collect();
        // The server accepts connections in order, so once this put succeeds, it has accepted all
        // of the idle connections.
        put(&mut server.kv().await, "late".into()).await;
        let more = server.memory().saturating_sub(before);
        println!("{} connections: {} KiB of additional memory", silent.len(), more >> 10);
        assert!(more < silent.len() as u64 * SILENT_BYTES, "{more}");
    });
}

/// The server regularly creates a new log segment file. If that fails because the server has run
/// out of file descriptors, the failure must not be reported as a full database.
#[cfg(target_os = "linux")]
#[test]
fn open_file_exhaustion_is_reported_and_recoverable() {
    let server = Server::single();
    let may_open = |files| {
        let maximum = getrlimit(Resource::Nofile).maximum;
        let limit = Rlimit { current: files, maximum };
        prlimit(Some(server.pid()), Resource::Nofile, limit)
            .expect("prlimit should succeed on a child")
    };
    block_on(async {
        let mut kv = server.kv().await;
        put(&mut kv, "first".into()).await;
        let before = may_open(Some(10));
        let rejected = loop {
            let request = PutRequest {
                key: "key".into(),
                value: Bytes::from(vec![b'x'; 100 << 10]),
                ..PutRequest::default()
            };
            if let Err(status) = kv.put(request).await {
                break status;
            }
        };
        assert!(rejected.message().contains("too many open files"), "{rejected}");
        may_open(before.current);
        eventually_async(async || {
            kv.put(PutRequest { key: "key".into(), ..PutRequest::default() }).await
        })
        .await;
    });
}

#[cfg(target_os = "linux")]
#[test]
fn replica_raises_open_file_limit() {
    let server = Server::single_with_file_limit(FILES);
    block_on(server.channel());
    let limits = fs::read_to_string(format!("/proc/{}/limits", server.pid()));
    let limits = limits.expect("process should be running");
    let files = limits.lines().find(|line| line.contains("open files"));
    let files: Vec<&str> = files.expect("field should be present").split_whitespace().collect();
    assert_eq!(files[3..5], ["200", "200"], "soft and hard limits");
}

/// HTTP/2 frame types.
const HEADERS: u8 = 1;
const GOAWAY: u8 = 7;

/// Returns a short frame that ends stream 1.
fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    let header = [0, 0, payload.len() as u8, kind, 5, 0, 0, 0, 1];
    [&header[..], payload].concat()
}

/// Reads the next frame and returns its type and stream ID.
fn read_frame(stream: &mut TcpStream) -> (u8, u8) {
    let mut header = [0; 9];
    stream.read_exact(&mut header).expect("server should respond");
    let [_, middle, low, kind, _, _, _, _, request] = header;
    let mut payload = vec![0; usize::from(u16::from_be_bytes([middle, low]))];
    stream.read_exact(&mut payload).expect("server should respond");
    (kind, request)
}

/// etcdctl 3.4 and version 3.5.0 of the official Go client send a full URL in the `:authority`
/// header.
#[test]
fn full_url_is_accepted_as_authority() {
    let server = Server::single();
    block_on(server.channel());
    let mut stream = TcpStream::connect(server.client_url.replace("http://", ""));
    let stream = stream.as_mut().expect("server should accept connections");
    let name = server.client_url.as_bytes();
    let request = [&b"\x82\x86\x44\x08/version\x41"[..], &[name.len() as u8], name].concat();
    let sent = [HTTP_2, &frame(HEADERS, &request)].concat();
    stream.write_all(&sent).expect("request should be sent");
    let response_kind = loop {
        if let (kind, 1) = read_frame(stream) {
            break kind;
        }
    };
    assert_eq!(response_kind, HEADERS, "the request should not be reset");
}

/// Each deadline is sent as a distinct header value, so many deadlines fill the connection's HPACK
/// table. It has room for fewer than 80 of them.
#[test]
fn connection_survives_many_distinct_deadlines() {
    let server = Server::single_with_long_timeout(&[]);
    block_on(async {
        let mut kv = server.kv().await;
        for number in 0..300 {
            let mut request =
                tonic::Request::new(RangeRequest { key: "key".into(), ..RangeRequest::default() });
            request.set_timeout(Duration::from_millis(100_000 + number));
            let response = kv.range(request).await;
            response.unwrap_or_else(|status| panic!("request {number}: {status}"));
        }
    });
}

#[test]
fn malformed_frames_close_only_their_connection() {
    let server = Server::single();
    let address = server.client_url.replace("http://", "");
    let send = |frames: &[u8]| {
        let mut stream = TcpStream::connect(&address).expect("server should accept connections");
        let wait = stream.set_read_timeout(Some(timeouts::TEST_TIMEOUT));
        wait.expect("timeout should be set");
        stream.write_all(HTTP_2).expect("request should be sent");
        // The server may close the connection before everything is sent.
        let _ = stream.write_all(frames);
        stream
    };
    block_on(async {
        let mut kv = server.kv().await;
        put(&mut kv, "before".into()).await;
        // HPACK index 0 is invalid.
        let mut stream = send(&frame(HEADERS, b"\x80"));
        while read_frame(&mut stream).0 != GOAWAY {}
        let mut rng = Rng::with_seed(1);
        for _ in 0..300 {
            let mut frames = Vec::new();
            for _ in 0..20 {
                let length = rng.u64(..60);
                let payload: Vec<u8> = (0..length).map(|_| rng.u8(..)).collect();
                frames.extend(frame(rng.u8(..11), &payload));
            }
            let mut stream = send(&frames);
            let _ = stream.shutdown(Shutdown::Write);
            if let Err(error) = stream.read_to_end(&mut Vec::new()) {
                assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "{error}");
            }
        }
        put(&mut kv, "after".into()).await;
    });
    let logged = server.logged();
    assert!(!logged.contains("panicked"), "{logged}");
}
