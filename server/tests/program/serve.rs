//! Process-level behavior of the server: invalid input, signals, limits and unimplemented features.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use axum::http::uri::PathAndQuery;
use bytes::Bytes;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{
    AlarmRequest, AlarmType, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use littleraft_test_support::{free_address, until, until_some};
use prost::Message;
use tonic::Code;

use crate::common::hostile::HTTP_2;
use crate::common::timeouts::{block_on, output};
use crate::common::{PROGRAM, Server, free_url, http, temp_dir};

const TIMEOUT: Duration = Duration::from_secs(60);

fn run(args: &[&str]) -> Output {
    output(Command::new(PROGRAM).args(args).stdin(Stdio::null()))
}

fn assert_fails(args: &[&str], code: i32, text: &str) {
    let output = run(args);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains(text), "{args:?}: {stderr}");
    assert_eq!(output.status.code(), Some(code), "{args:?}: {stderr}");
}

/// Waits until the server is the leader, then reads a key.
fn value(server: &Server, key: &str) -> Vec<u8> {
    let request = RangeRequest { key: Bytes::from(key.to_owned()), ..RangeRequest::default() };
    let response = block_on(async { server.kv().await.range(request).await });
    let response = response.expect("server should respond").into_inner();
    response.kvs[0].value.to_vec()
}

fn put(key: &str, bytes: usize) -> PutRequest {
    PutRequest {
        key: Bytes::from(key.to_owned()),
        value: vec![b'x'; bytes].into(),
        ..PutRequest::default()
    }
}

impl Server {
    fn data_dir(&self) -> String {
        self.dir.path().join("data").display().to_string()
    }

    fn terminate(&mut self) -> Option<i32> {
        self.request_stop();
        until_some("the server to stop", || self.exit_status()).code()
    }
}

#[test]
fn port_in_use_and_locked_directory_are_rejected() {
    let server = Server::single();
    // The server opens its port before it locks its directory.
    crate::ctl::retry(&server.client_url, &["get", "key"]);
    let dir = temp_dir();
    let new_dir = dir.path().join("data").display().to_string();
    let args = ["serve", "--data-dir", &new_dir, "--listen-client-urls", &server.client_url];
    assert_fails(&args, 1, "Address already in use");
    assert!(!dir.path().join("data").exists(), "the directory should not exist");
    let client = free_url();
    let peer = free_url();
    let data = server.data_dir();
    let args = [
        "serve",
        "--data-dir",
        &data,
        "--listen-client-urls",
        &client,
        "--listen-peer-urls",
        &peer,
    ];
    let args = [&args[..], &["--initial-advertise-peer-urls", &peer]].concat();
    assert_fails(&args, 1, "in use by another process");
}

#[test]
fn bad_usage_exits_with_2() {
    assert_fails(&["serve", "--listen-client-urls", "localhost"], 2, "is not a valid URL");
    assert_fails(&["serve", "--data-dri", "x"], 2, "--data-dir");
    assert_fails(&["serve", "-data-dri=x"], 2, "--data-dir");
    assert_fails(&["serve", "-force-new-cluster"], 2, "`little-raft recover`");
    assert_fails(
        &["serve", "--name", "a", "--initial-cluster", "b=http://h:1"],
        2,
        "no entry for --name \"a\"",
    );
    let dir = temp_dir();
    let file = dir.path().join("settings.yml").display().to_string();
    let ignored = ["--initial-cluster", "b=http://h:1"];
    let args = [&["serve", "--config-file", &file][..], &ignored].concat();
    for (text, reason) in [
        ("heartbeat-interval: soon", "invalid value 'soon' for '--heartbeat-interval"),
        ("listen-client-urls: localhost", "is not a valid URL"),
    ] {
        std::fs::write(&file, text).expect("path should be writable");
        assert_fails(&args, 2, reason);
    }
    assert_fails(&["get"], 2, "<KEY>");
    assert_fails(&["get", "a", "-w", "table"], 1, "no endpoint responded");
}

#[test]
fn unwritable_directory_is_reported() {
    let dir = temp_dir();
    let file = dir.path().join("file");
    std::fs::write(&file, "in the way").expect("file should be writable");
    let client = free_url();
    let inside = file.join("data").display().to_string();
    assert_fails(&["serve", "--listen-client-urls", &client, "--data-dir", &inside], 1, &inside);
}

#[test]
fn own_environment_variables_override_etcd_variables() {
    let bad = |ours: Option<&str>, etcd_value: &str| {
        let mut command = Command::new(PROGRAM);
        command.arg("serve").env("ETCD_LISTEN_CLIENT_URLS", etcd_value);
        if let Some(ours) = ours {
            command.env("LITTLE_RAFT_LISTEN_CLIENT_URLS", ours);
        }
        let output = output(&mut command);
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    assert!(bad(None, "etcds").contains("\"etcds\" is not a valid URL"));
    assert!(bad(Some("ours"), "etcds").contains("\"ours\" is not a valid URL"));
}

#[test]
fn sigterm_stops_gracefully_and_keeps_data() {
    let mut server = Server::single();
    block_on(async { server.kv().await.put(put("key", 3)).await.expect("put should succeed") });
    assert_eq!(server.terminate(), Some(0));
    server.restart();
    assert_eq!(value(&server, "key"), b"xxx");
}

#[test]
fn exit_with_stdin_stops_the_server_when_stdin_is_closed() {
    let mut server = Server::single_with(&["--exit-with-stdin"]);
    block_on(async { server.channel().await });
    assert_eq!(server.terminate(), Some(0));
    let (stdin, mut parent) = std::io::pipe().expect("pipe should be created");
    server.start_with(|command| command.stdin(stdin));
    writeln!(parent, "ignored").expect("pipe should be writable");
    let response = block_on(async { server.kv().await.put(put("key", 3)).await });
    response.expect("put should succeed while stdin is open");
    drop(parent);
    until("the server to exit", || server.exit_status().is_some());
    assert_eq!(server.wait().code(), Some(0));
}

/// A failed write to standard error must not stop the server. Such writes fail, for example, if
/// standard error is redirected to a file on a full disk.
#[test]
fn broken_stderr_does_not_stop_the_server() {
    let mut server = Server::single();
    block_on(async { server.channel().await });
    assert_eq!(server.terminate(), Some(0));
    let (_, closed) = std::io::pipe().expect("pipe should be created");
    server.start_with(|command| command.stderr(closed));
    let response = block_on(async { server.kv().await.put(put("key", 3)).await });
    response.expect("put should succeed");
    assert_eq!(value(&server, "key"), b"xxx");
    assert_eq!(server.terminate(), Some(0));
}

#[test]
fn corrupt_store_exits_with_3() {
    let mut server = Server::single();
    block_on(async { server.kv().await.put(put("key", 3000)).await.expect("put should succeed") });
    assert_eq!(server.terminate(), Some(0));
    let path = server.dir.path().join("data/state/store.redb");
    let intact = std::fs::read(&path).expect("store should be readable");
    let mut stored = intact.clone();
    let needle = [b'x'; 100];
    let offsets: Vec<usize> =
        (0..stored.len() - 100).filter(|at| stored[*at..*at + 100] == needle).collect();
    assert!(!offsets.is_empty());
    for at in offsets {
        stored[at] ^= 1;
    }
    std::fs::write(&path, stored).expect("file should be writable");
    let args = server.args();
    let args: Vec<&str> = args.iter().map(|arg| &arg[..]).collect();
    let message = format!("the store {} is corrupt", path.display());
    assert_fails(&args, 3, &message);
    assert_fails(&args, 3, "restore a backup");
    std::fs::write(&path, intact).expect("file should be writable");
    server.restart();
    assert_eq!(value(&server, "key"), vec![b'x'; 3000]);
}

#[test]
fn quota_rejects_puts_but_allows_other_requests() {
    let server = Server::single_with(&["--quota-backend-bytes", "100000"]);
    block_on(async {
        let mut kv = server.kv().await;
        let mut rejected = None;
        for n in 0..20 {
            if let Err(status) = kv.put(put(&format!("key{n}"), 10_000)).await {
                rejected = Some(status);
                break;
            }
        }
        let rejected = rejected.expect("twenty 10 kB values should exceed the quota");
        assert_eq!(rejected.code(), Code::ResourceExhausted);
        assert_eq!(rejected.message(), "etcdserver: mvcc: database space exceeded");
        assert_eq!(alarms(&server).await, [AlarmType::Nospace]);
        let health = http(server.address(), "/health");
        assert!(
            health.starts_with("HTTP/1.1 503")
                && health.ends_with(r#"{"health":"false","reason":"ALARM NOSPACE"}"#),
            "{health}"
        );
        let even_if_full = http(server.address(), "/health?exclude=NOSPACE");
        assert!(even_if_full.starts_with("HTTP/1.1 200"), "{even_if_full}");
        let all = |key: &'static [u8]| (Bytes::from_static(key), Bytes::from_static(&[0]));
        let (key, range_end) = all(b"key");
        let range = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        assert!(kv.range(range).await.expect("read should succeed").into_inner().count > 5);
        let delete = |(key, range_end)| DeleteRangeRequest { key, range_end, prev_kv: false };
        let first = delete((Bytes::from_static(b"key0"), Bytes::new()));
        let without_put = TxnRequest {
            success: vec![RequestOp { request: Some(Request::RequestDeleteRange(first)) }],
            ..TxnRequest::default()
        };
        kv.txn(without_put).await.expect("delete-only transaction should succeed");
        let deleted = kv.delete_range(delete(all(b"key"))).await;
        let revision = deleted
            .expect("delete should succeed")
            .into_inner()
            .header
            .expect("response should have a header")
            .revision;
        let compact = littleraft_api::etcdserverpb::CompactionRequest { revision, physical: true };
        kv.compact(compact).await.expect("compaction should succeed");
        // The alarm remains listed until an operator disarms it, but it no longer blocks any
        // requests.
        assert_eq!(alarms(&server).await, [AlarmType::Nospace]);
        assert!(http(server.address(), "/health").starts_with("HTTP/1.1 200"));
        let stored = kv.put(put("key", 10_000)).await;
        stored.expect("write should succeed again");
        assert!(alarms(&server).await.is_empty(), "a successful write should clear the alarm");
    });
}

/// Protobuf decoders limit the nesting depth, and a command in the log is nested one level deeper
/// than the request that it wraps. A request can therefore be decodable while its command is not.
/// If the server accepted such a request, every replica would crash on every start.
#[test]
fn too_deeply_nested_transaction_is_rejected() {
    let server = Server::single();
    let nested = |depth: usize| {
        (0..depth).fold(TxnRequest::default(), |txn, _| TxnRequest {
            success: vec![RequestOp { request: Some(Request::RequestTxn(txn)) }],
            ..TxnRequest::default()
        })
    };
    block_on(async {
        let mut kv = server.kv().await;
        let mut rejected = 0;
        for depth in 40..60 {
            let response = kv.txn(nested(depth)).await;
            rejected += usize::from(response.is_err());
            let stored = kv.put(put("after", 1)).await;
            stored.unwrap_or_else(|status| panic!("after {depth} levels: {status}"));
        }
        assert!(rejected > 0, "the depth should exceed the decoder's limit");
    });
}

/// Returns the active alarms. `etcdctl endpoint health` sends the same request.
async fn alarms(server: &Server) -> Vec<AlarmType> {
    let mut client = MaintenanceClient::new(server.channel().await);
    let response = client.alarm(AlarmRequest::default()).await;
    let alarms = response.expect("alarm request should succeed").into_inner().alarms;
    alarms.iter().map(|alarm| alarm.alarm()).collect()
}

#[test]
fn http_endpoints_and_unknown_methods_respond() {
    let server = Server::single();
    // A server is healthy if it has a leader. A successful write proves that there is one.
    block_on(async { server.kv().await.put(put("key", 1)).await }).expect("put should succeed");
    let health = http(server.address(), "/health");
    assert!(
        health.starts_with("HTTP/1.1 200") && health.ends_with(r#"{"health":"true","reason":""}"#),
        "{health}"
    );
    let version = http(server.address(), "/version");
    assert!(
        version.contains(r#""etcdserver":"3.7.0","etcdcluster":"3.7.0","storage":"3.7.0""#),
        "{version}"
    );
    let vars = http(server.address(), "/debug/vars");
    let (_, vars) = vars.split_once("\r\n\r\n").expect("response should have a body");
    let vars: serde_json::Value = serde_json::from_str(vars).expect("JSON should be valid");
    assert_eq!(vars["raft.status"]["raftState"], "StateLeader", "{vars}");
    assert!(http(server.address(), "/nothing").starts_with("HTTP/1.1 404"));
    let status = block_on(async {
        let path = PathAndQuery::from_static("/etcdserverpb.KV/Unknown");
        let mut client = tonic::client::Grpc::new(server.channel().await);
        client.ready().await.expect("channel should be ready");
        let codec = tonic_prost::ProstCodec::<PutRequest, PutRequest>::default();
        client
            .unary(tonic::Request::new(put("a", 1)), path, codec)
            .await
            .expect_err("unknown method should fail")
    });
    assert_eq!(status.code(), Code::Unimplemented);
    assert!(status.message().starts_with("etcdserverpb.KV.Unknown is not implemented"), "{status}");
}

fn connect_and_send(server: &Server, bytes: &[u8]) -> TcpStream {
    let mut stream =
        TcpStream::connect(server.address()).expect("server should accept connections");
    stream.set_read_timeout(Some(TIMEOUT)).expect("timeout should be set");
    stream.write_all(bytes).expect("request should be sent");
    stream
}

#[test]
fn garbage_on_client_port_does_not_affect_other_clients() {
    let mut server = Server::single();
    block_on(server.kv());
    // The header of this HTTP/2 frame declares a length of 16 MB. The server must respond with
    // GOAWAY and FRAME_SIZE_ERROR.
    let oversized = [HTTP_2, b"\xff\xff\xff\0\0\0\0\0\x01"].concat();
    let mut stream = connect_and_send(&server, &oversized);
    let mut response = Vec::new();
    // The connection may end with a reset, since the server did not read everything.
    drop(stream.read_to_end(&mut response));
    let goaway = b"\x07\0\0\0\0\0";
    let frame_size_error = b"\0\0\0\x06";
    let at = response.windows(6).position(|bytes| bytes == goaway);
    let error_code = at.map(|at| &response[at + 10..at + 14]);
    assert_eq!(error_code, Some(&frame_size_error[..]), "{response:?}");
    // These bytes are not an HTTP request.
    let mut stream = connect_and_send(&server, b"\0\xff\x13garbage\r\n\r\n");
    let mut response = String::new();
    drop(stream.read_to_string(&mut response));
    assert!(response.starts_with("HTTP/1.1 400"), "{response:?}");
    // Leave several incomplete requests open. The test then sends the rest of one request a byte at
    // a time, interleaved with the writes of a well-behaved client.
    let half_sent = [&b"GET /hea"[..], &HTTP_2[..20], &oversized[..HTTP_2.len() + 4]];
    let connections = half_sent.map(|bytes| connect_and_send(&server, bytes));
    let mut slow = connect_and_send(&server, &[]);
    let request = b"GET /health HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n";
    block_on(async {
        let mut kv = server.kv().await;
        for (number, byte) in request.iter().enumerate() {
            slow.write_all(&[*byte]).expect("request should be sent");
            let put = kv.put(put(&format!("key{number}"), 1)).await;
            put.expect("put should succeed despite other connections");
        }
    });
    let mut response = String::new();
    slow.read_to_string(&mut response).expect("server should respond");
    assert!(response.starts_with("HTTP/1.1 200"), "a slow request should succeed: {response}");
    for number in 0..request.len() {
        assert_eq!(value(&server, &format!("key{number}")), b"x");
    }
    drop(connections);
    assert_eq!(server.terminate(), Some(0));
}

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("length should be within the limit");
    let head = [&length.to_be_bytes()[1..], &[kind, flags]].concat();
    [&head[..], &stream.to_be_bytes(), payload].concat()
}

/// Returns the type and stream ID of the next frame, or `None` if none arrives.
fn next_frame(stream: &mut TcpStream) -> Option<(u8, u32)> {
    let mut head = [0; 9];
    stream.read_exact(&mut head).ok()?;
    let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
    let mut payload = vec![0; length as usize];
    stream.read_exact(&mut payload).expect("frame should be complete");
    let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
    Some((head[3], stream))
}

/// Returns HPACK-encoded request headers: method, scheme, path, authority and content type.
fn head(path: &str) -> Vec<u8> {
    let text = |text: &str| {
        let length = u8::try_from(text.len()).expect("length should be within the limit");
        [&[length], text.as_bytes()].concat()
    };
    let path = text(path);
    let authority = text("test");
    let content = text("application/grpc");
    let path_prefix = b"\x83\x86\x04";
    let authority_prefix = b"\x01";
    let content_type_prefix = b"\x0f\x10";
    [&path_prefix[..], &path, authority_prefix, &authority, content_type_prefix, &content].concat()
}

/// Encodes a message with gRPC framing.
fn message(message: &impl Message) -> Vec<u8> {
    let message = message.encode_to_vec();
    let length = u32::try_from(message.len()).expect("length should be within the limit");
    [&[0][..], &length.to_be_bytes(), &message].concat()
}

/// When many deadlines expire at once, the client cancels requests that the server has not started
/// to process. This must not affect other requests on the same connection.
#[test]
fn mass_cancellation_does_not_affect_other_requests() {
    let server = Server::single();
    block_on(server.kv());
    let head = head("/etcdserverpb.KV/Put");
    let mut sent = HTTP_2.to_vec();
    sent.extend(frame(HEADERS, END_HEADERS, 1, &head));
    for stream in (3..1_000).step_by(2) {
        sent.extend(frame(HEADERS, END_HEADERS, stream, &head));
        let cancel = 8_u32.to_be_bytes();
        sent.extend(frame(RST_STREAM, 0, stream, &cancel));
    }
    let mut stream = connect_and_send(&server, &sent);
    stream
        .write_all(&frame(DATA, END_STREAM, 1, &message(&put("key", 3))))
        .expect("request should be sent");
    let mut frames = std::iter::from_fn(|| next_frame(&mut stream));
    let response = frames.find(|(kind, _)| [HEADERS, GOAWAY].contains(kind));
    assert_eq!(response, Some((HEADERS, 1)));
    assert_eq!(value(&server, "key"), b"xxx");
}

/// A client may never read its responses, so the server must limit the number of responses that it
/// buffers.
#[test]
fn unread_responses_are_bounded() {
    const MEGABYTES: usize = 10;
    const REQUESTS: u32 = 60;
    let server = Server::single_with_long_timeout(&[]);
    block_on(async {
        let mut kv = server.kv().await;
        for number in 0..MEGABYTES {
            let put = kv.put(put(&format!("key{number}"), 1 << 20)).await;
            put.expect("put should succeed");
        }
    });
    let all = RangeRequest {
        key: Bytes::from_static(b"key"),
        range_end: Bytes::from_static(b"kez"),
        ..RangeRequest::default()
    };
    let head = head("/etcdserverpb.KV/Range");
    let message = message(&all);
    let mut sent = HTTP_2.to_vec();
    for stream in (1..2 * REQUESTS).step_by(2) {
        sent.extend(frame(HEADERS, END_HEADERS, stream, &head));
        sent.extend(frame(DATA, END_STREAM, stream, &message));
    }
    let mut stream = connect_and_send(&server, &sent);
    // Wait for the first response before shortening the timeout, because a busy host may take
    // longer than that to prepare it.
    let first = std::iter::from_fn(|| next_frame(&mut stream)).find(|(kind, _)| *kind == HEADERS);
    first.expect("server should respond");
    let timeout = Some(Duration::from_secs(2));
    stream.set_read_timeout(timeout).expect("timeout should be set");
    let responses =
        std::iter::from_fn(|| next_frame(&mut stream)).filter(|(kind, _)| *kind == HEADERS);
    let responses = 1 + responses.count();
    println!("{responses} responses of {MEGABYTES} MB were prepared in advance");
    assert!(responses <= 16, "{responses} responses");
    // A client that does read gets all of its responses.
    block_on(async {
        let kv = server.kv().await;
        let mut reads = tokio::task::JoinSet::new();
        for _ in 0..REQUESTS {
            let mut kv = kv.clone();
            let all = all.clone();
            reads.spawn(async move { kv.range(all).await });
        }
        while let Some(read) = reads.join_next().await {
            let response = read.expect("task should not panic").expect("request should succeed");
            assert_eq!(response.into_inner().kvs.len(), MEGABYTES);
        }
    });
}

#[test]
fn client_fails_over_between_endpoints() {
    let server = Server::single();
    crate::ctl::retry(&server.client_url, &["get", "key"]);
    let endpoints = format!("{},{}", free_address(), server.address());
    let put = run(&["--endpoints", &endpoints, "put", "key", "value"]);
    assert_eq!(String::from_utf8_lossy(&put.stdout), "OK\n");
    let get = run(&["get", "key", "--endpoints", &endpoints]);
    assert_eq!(String::from_utf8_lossy(&get.stdout), "key\nvalue\n");
}
