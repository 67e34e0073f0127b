//! A single client must not be able to exhaust shared resources. These tests measure threads,
//! memory, open files and CPU time. Latency is measured by the `floods` test.

#![cfg(target_os = "linux")]

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use futures_util::future::join_all;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::{
    CompactionRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest,
};
use littleraft_api::lock::lock_client::LockClient;
use littleraft_api::lock::{LockRequest, UnlockRequest};
use littleraft_test_support::{Authority, free_address, until};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Channel;

use crate::common::hostile::*;
use crate::common::timeouts::{TEST_TIMEOUT, block_on};
use crate::common::{Server, TIMEOUT, http, temp_dir, when_available};

/// Returns the number of the server's threads (`task`) or open files (`fd`).
fn count(server: &Server, what: &str) -> usize {
    let all = fs::read_dir(format!("/proc/{}/{what}", server.pid()));
    all.expect("process should be running").count()
}

/// Returns the server's user CPU time in whole seconds.
fn cpu_seconds(server: &Server) -> u64 {
    let stat = fs::read_to_string(format!("/proc/{}/stat", server.pid()));
    let stat = stat.expect("process should be running");
    let ticks = stat.split(' ').nth(13).expect("field should be present");
    ticks.parse::<u64>().expect("value should be a number") / 100
}

async fn with_users(server: &Server) -> Channel {
    let channel = server.channel().await;
    add_users(&channel).await;
    channel
}

#[test]
fn wrong_passwords_use_few_threads_and_do_not_block_logins() {
    let server = Server::single_with_long_timeout(&[]);
    block_on(async {
        with_users(&server).await;
        let hostile = server.channel().await;
        let threads = count(&server, "task");
        let wrong = framed(&login("root", "wrong"));
        let guess = |_| call(hostile.clone(), AUTHENTICATE, "", stream::iter([wrong.clone()]));
        let mut guesses: FuturesUnordered<_> = (0..900).map(guess).collect();
        let first = guesses.next().await.expect("requests should be pending");
        assert_eq!(
            first.expect_err("wrong password should be rejected").code(),
            Code::InvalidArgument
        );

        authenticate(&server.channel().await, "root").await;
        let cores = std::thread::available_parallelism().expect("core count should be available");
        assert!(count(&server, "task") <= threads + cores.get() + 2);
        // Checking all guesses would take a minute.
        assert!(cpu_seconds(&server) < 20);
    });
}

#[test]
fn unfinished_messages_use_bounded_memory() {
    const REQUESTS: usize = 500;
    let server = Server::single();
    block_on(async {
        let channel = server.channel().await;
        let message = unfinished();
        let before = server.memory();
        let put = |_| call(channel.clone(), PUT, "", never_ending(message.clone()));
        let mut puts: FuturesUnordered<_> = (0..REQUESTS).map(put).collect();
        // Only 67 unfinished messages fit within the 128 MiB limit.
        for _ in 0..REQUESTS - 70 {
            let rejected = puts.next().await.expect("requests should be pending");
            let rejected = rejected.expect_err("unfinished message should be rejected");
            assert_eq!(rejected.message(), "etcdserver: too many requests");
        }
        let growth = (server.memory() - before) >> 20;
        assert!(growth < 600, "{growth} MiB");
    });
}

#[test]
fn unauthenticated_clients_can_send_only_small_messages() {
    let server = Server::single();
    block_on(async {
        with_users(&server).await;
        let channel = server.channel().await;
        let large = framed(&login("root", &"x".repeat(20_000)));
        let send = || call(channel.clone(), AUTHENTICATE, "", stream::iter([large.clone()]));
        let rejected = send().await.expect_err("large message should be rejected");
        assert_eq!(rejected.code(), Code::ResourceExhausted, "{rejected}");

        // The gateway requires authentication before it reads the body.
        let mut gateway =
            TcpStream::connect(server.address()).expect("server should accept connections");
        let head = b"POST /v3/kv/put HTTP/1.1\r\nHost: test\r\nContent-Length: 2000000\r\n\r\n{";
        gateway.write_all(head).expect("request should be sent");
        let limited = gateway.set_read_timeout(Some(TIMEOUT));
        limited.expect("timeout should be set");
        let mut status = String::new();
        let read = BufReader::new(gateway).read_line(&mut status);
        read.expect("request should succeed");
        assert!(status.starts_with("HTTP/1.1 400"), "{status}");

        // The first message on a connection may be large if it carries a token.
        let token = authenticate(&server.channel().await, "root").await;
        let put = PutRequest {
            key: "key".into(),
            value: vec![0; 1 << 20].into(),
            ..PutRequest::default()
        };
        let put = server.kv().await.put(with_token(&token, put)).await;
        put.expect("authenticated put should succeed");
    });
}

#[test]
fn unauthenticated_connection_with_many_streams_is_closed() {
    let server = Server::single();
    block_on(async {
        with_users(&server).await;
        let channel = server.channel().await;
        let watch = async |_| {
            let response = call(channel.clone(), WATCH, "", stream::pending()).await;
            count_messages(response?).await
        };
        let mut watches: FuturesUnordered<_> = (0..2000).map(watch).collect();
        let result = watches.next().await.expect("requests should be pending");
        result.expect_err("connection should be closed");
    });
}

#[test]
fn unauthenticated_bursts_of_tiny_frames_use_little_memory() {
    const CONNECTIONS: u64 = 10;
    let server = Server::single();
    block_on(async { drop(with_users(&server).await) });
    let frame = |kind: u8, flags: u8, call: u8, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, call], payload].concat()
    };
    // The HPACK-encoded request headers: method (POST), scheme (http), path and content type.
    let head = b"\x83\x86\x04\x1f/etcdserverpb.Auth/Authenticate\x0f\x10\x10application/grpc";
    let calls = (3..22).step_by(2);
    let mut burst = HTTP_2.to_vec();
    // Without a complete request, the server would close the connection after 30 seconds.
    burst.extend(frame(1, 5, 1, b"\x82\x86\x04\x08/version"));
    burst.extend(calls.clone().flat_map(|call| {
        let length = frame(0, 0, call, b"\0\0\0\x3e\x80");
        [frame(1, 4, call, head), length].concat()
    }));
    burst.extend(calls.flat_map(|call| frame(0, 0, call, b"x").repeat(10_000)));
    // The response to this ping confirms that the server has read all earlier frames.
    burst.extend(frame(6, 0, 0, b"its ping"));
    let before = server.memory();
    let send = |_| {
        let mut stream =
            TcpStream::connect(server.address()).expect("server should accept connections");
        stream.write_all(&burst).expect("request should be sent");
        stream
    };
    let streams: Vec<_> = (0..CONNECTIONS).map(send).collect();
    for stream in &streams {
        let mut stream = BufReader::new(stream);
        let mut received = Vec::new();
        while !received.ends_with(b"its ping") {
            assert_ne!(stream.read_until(b'g', &mut received).expect("stream should be open"), 0);
        }
    }
    let growth = server.memory().saturating_sub(before) >> 20;
    // Each burst would use 25 MiB if it were read all at once.
    assert!(growth < 12 * CONNECTIONS, "{growth} MiB");
}

#[test]
fn rejected_handshakes_do_not_flood_the_log() {
    let dir = temp_dir();
    let own = Authority::new(dir.path()).issue("server");
    let [certificate, key] = [own.certificate, own.key].map(|path| path.display().to_string());
    let server = Server::single_with(&["--cert-file", &certificate, "--key-file", &key]);
    let address = server.client_url.trim_start_matches("https://");
    until("the port", || TcpStream::connect(address).is_ok());
    for _ in 0..200 {
        let mut stream = TcpStream::connect(address).expect("server should accept connections");
        stream.write_all(b"no TLS!").expect("request should be sent");
        drop(std::io::copy(&mut stream, &mut std::io::sink()));
    }
    let warnings = server.logged().matches("rejected client at").count();
    assert!((1..=120).contains(&warnings), "{warnings}");
}

#[test]
fn nested_transaction_is_cheap_with_or_without_permission() {
    let server = Server::single_with_long_timeout(&[]);
    block_on(async {
        let channel = server.channel().await;
        fill(&channel, 5000).await;
        add_users(&channel).await;
        let before = cpu_seconds(&server);
        for (user, reason) in [("guest", "permission denied"), ("reader", "too many keys")] {
            let request = with_token(&authenticate(&channel, user).await, nested(36, 2));
            let rejected = KvClient::new(channel.clone()).txn(request).await;
            let rejected = rejected.expect_err("transaction should be rejected");
            assert!(rejected.message().contains(reason), "{rejected}");
        }
        // Scanning all ranges in the transaction would take a minute of CPU time.
        let seconds = cpu_seconds(&server) - before;
        assert!(seconds < 15, "{seconds} s");
    });
}

#[test]
fn unauthorized_write_never_enters_the_log() {
    let server = Server::single();
    block_on(async {
        let channel = with_users(&server).await;
        let token = authenticate(&channel, "guest").await;
        let proposals = || {
            let response = http(server.address(), "/metrics");
            let name = "etcd_server_proposals_committed_total ";
            let line = response.lines().find_map(|line| line.strip_prefix(name));
            line.expect("field should be present").parse::<u64>().expect("value should be a number")
        };
        let before = proposals();
        for _ in 0..50 {
            let put = PutRequest { key: "key".into(), ..PutRequest::default() };
            let put = KvClient::new(channel.clone()).put(with_token(&token, put)).await;
            assert_eq!(put.expect_err("request should be denied").code(), Code::PermissionDenied);
        }
        let mut locks = LockClient::new(channel.clone());
        for _ in 0..50 {
            let name = "lock".into();
            let key = "lock/1".into();
            let locked = locks.lock(with_token(&token, LockRequest { name, lease: 1 }));
            locked.await.expect_err("request should be denied");
            let unlocked = locks.unlock(with_token(&token, UnlockRequest { key }));
            unlocked.await.expect_err("request should be denied");
        }
        // The replica occasionally makes its own proposals.
        assert!(proposals() - before < 25);
    });
}

#[test]
fn unauthenticated_endpoints_reveal_no_keys_or_users() {
    let server = Server::single();
    block_on(async {
        let channel = with_users(&server).await;
        let put = PutRequest { key: "hidden-key".into(), ..PutRequest::default() };
        let put = with_token(&authenticate(&channel, "root").await, put);
        KvClient::new(channel).put(put).await.expect("root should be allowed to write");
    });
    for path in ["/health", "/version", "/metrics", "/debug/vars"] {
        let response = http(server.address(), path);
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert!(!response.contains("hidden-key") && !response.contains("guest"), "{response}");
    }
}

#[test]
fn leases_count_toward_the_quota() {
    let server = Server::single_with(&["--quota-backend-bytes", "40000"]);
    block_on(async {
        let leases = LeaseClient::new(server.channel().await);
        let grant = async |id| {
            let request = LeaseGrantRequest { id, ttl: 3600 };
            leases.clone().lease_grant(request).await
        };
        for id in 1..=100 {
            grant(id).await.expect("write should succeed");
        }
        let rejected = grant(101).await.expect_err("quota should be exhausted");
        assert!(rejected.message().contains("space exceeded"), "{rejected}");
        let revoked = leases.clone().lease_revoke(LeaseRevokeRequest { id: 1 }).await;
        revoked.expect("revoke should succeed");
        grant(101).await.expect("write should succeed again");
    });
}

#[test]
fn retained_values_count_toward_the_quota() {
    const QUOTA_MIB: usize = 8;
    let quota = (QUOTA_MIB << 20).to_string();
    let server = Server::single_with_long_timeout(&["--quota-backend-bytes", &quota]);
    block_on(async {
        let kv = server.kv().await;
        let put = async |bytes| {
            let put = PutRequest {
                key: "key".into(),
                value: vec![0; bytes].into(),
                ignore_value: bytes == 0,
                ..PutRequest::default()
            };
            kv.clone().put(put).await
        };
        put(1 << 20).await.expect("write should succeed");
        let again = join_all([0; 50].map(put)).await;
        let stored = 1 + again.iter().filter(|put| put.is_ok()).count();
        assert_eq!(stored, QUOTA_MIB - 1);
    });
}

#[test]
fn lagging_member_enforces_newly_enabled_authentication() {
    let servers = Server::three();
    block_on(async {
        let [first_channel, second_channel] =
            [servers[0].channel().await, servers[1].channel().await];
        fill(&first_channel, 1).await;
        let status = servers[0].client().status(TEST_TIMEOUT).await.expect("server should respond");
        let is_leader =
            status.leader == status.header.expect("response should have a header").member_id;
        // At least one of the two members is a follower.
        let (lagging, lagging_channel, other) = if is_leader {
            (&servers[1], second_channel, first_channel)
        } else {
            (&servers[0], first_channel, second_channel)
        };
        fill(&lagging_channel, 1).await;
        lagging.pause();
        fill(&other, 5000).await;
        add_users(&other).await;

        let kv = KvClient::new(lagging_channel);
        let compaction = CompactionRequest { revision: 2, physical: false };
        let resume = async { lagging.resume() };
        let compact = when_available(|| async { kv.clone().compact(compaction).await });
        let (compacted, ()) = tokio::join!(biased; compact, resume);
        let rejected = compacted.expect_err("compaction should require authentication now");
        assert_eq!(rejected.message(), "etcdserver: user name is empty");
    });
}

#[test]
fn dashboard_streams_are_limited_and_use_one_file_each() {
    let dashboard = free_address().to_string();
    let server = Server::single_with(&["--listen-dashboard-urls", &format!("http://{dashboard}")]);
    block_on(async { fill(&server.channel().await, 1).await });
    let open = |_| {
        let mut stream = TcpStream::connect(&dashboard).expect("server should accept connections");
        let sent = stream.write_all(b"GET /frames HTTP/1.0\r\n\r\n");
        sent.expect("request should be sent");
        let mut stream = BufReader::new(stream);
        let mut status = String::new();
        stream.read_line(&mut status).expect("request should succeed");
        (status.contains(" 200 "), stream)
    };
    let before = count(&server, "fd");
    let responses: Vec<_> = (0..100).map(open).collect();
    assert!(count(&server, "fd") - before < 100);
    assert_eq!(responses.iter().filter(|(is_shown, _)| *is_shown).count(), 64);
}

/// jetcd cancels its watch, closes the request stream, and waits for the response stream to end.
#[test]
fn watch_stream_ends_after_last_request_and_last_watch() {
    let server = Server::single();
    block_on(async {
        let requests = stream::iter(watch_and_cancel());
        let response = call(server.channel().await, WATCH, "", requests).await;
        let responses = count_messages(response.expect("stream should open"));
        let responses = timeout(TIMEOUT, responses).await;
        assert_eq!(
            responses.expect("stream should end in time").expect("stream should end cleanly"),
            2
        );
    });
}

#[test]
fn client_with_backlog_of_small_messages_gets_all_responses() {
    const MESSAGES: usize = 60_000;
    let server = Server::single_with_long_timeout(&[]);
    block_on(async {
        server.channel().await;
        let endpoint =
            Channel::from_shared(server.client_url.clone()).expect("URL should be valid");
        let channel = endpoint.initial_stream_window_size(16 << 10).connect().await;
        let channel = channel.expect("server should accept connections");
        // The limits for unauthenticated connections apply until the first request is handled.
        fill(&channel, 1).await;
        let renew = async |_| {
            let (sent, are_sent) = oneshot::channel::<()>();
            let renewals = stream::repeat(framed(&LeaseKeepAliveRequest { id: 1 }));
            let end = stream::once(async { drop(sent) }).filter_map(async |()| None);
            let renewals = renewals.take(MESSAGES).chain(end);
            let response = call(channel.clone(), KEEP_ALIVE, "", renewals).await;
            are_sent.await.expect_err("sender should only be dropped");
            response
        };
        // Responses on the second stream are blocked until the client has read the responses on the
        // first stream.
        for response in join_all((0..2).map(renew)).await {
            let responses = count_messages(response.expect("stream should open")).await;
            assert_eq!(responses.expect("stream should not be truncated"), MESSAGES);
        }
    });
}
