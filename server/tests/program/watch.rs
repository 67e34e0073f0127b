//! Watches: compatibility with a real etcd, and delivery guarantees.
//!
//! `LITTLE_RAFT_ETCD` is the path of etcd's binary, as in `differential.rs`.

use std::path::Path;
use std::time::Duration;

use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::watch_create_request::FilterType;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseKeepAliveRequest, PutRequest, RequestOp,
    TxnRequest, WatchCancelRequest, WatchCreateRequest, WatchResponse,
};
use littleraft_api::health::HealthCheckRequest;
use littleraft_api::health::health_client::HealthClient;
use littleraft_api::lock::LockRequest;
use littleraft_api::lock::lock_client::LockClient;
use littleraft_api::mvccpb::Event;
use littleraft_launcher::client::Outcome;
use littleraft_test_support::{eventually_async, skipped, until};

use crate::common::timeouts::block_on;
use crate::common::watches::{Watches, channel_of_requests, revision, watch};
use crate::common::{Server, http};
use crate::ctl::retry;

/// A client action and the number of responses that it causes on the stream.
type Step = (Action, usize);

#[derive(Clone, Debug)]
enum Action {
    Watch(WatchCreateRequest),
    Cancel(i64),
    RequestProgress,
    Put(&'static str, &'static str),
    Delete(&'static str, &'static str),
    /// Deletes all keys greater than or equal to this key and then recreates this key, in one
    /// transaction.
    Replace(&'static str),
    Compact(i64),
}

fn script() -> Vec<Step> {
    use Action::{Cancel, Compact, Delete, Put, Replace, RequestProgress, Watch};
    let with_previous = |watch| WatchCreateRequest { prev_kv: true, ..watch };
    let without =
        |filter: FilterType, watch| WatchCreateRequest { filters: vec![filter.into()], ..watch };
    let numbered = |watch_id, watch| WatchCreateRequest { watch_id, ..watch };
    vec![
        (Put("a", "1"), 0),
        (Watch(watch("a", "", 0)), 1),
        (Put("a", "2"), 1),
        (Put("b", "1"), 0),
        (Delete("a", ""), 1),
        // From the first revision, with previous values.
        (Watch(with_previous(watch("a", "c", 1))), 2),
        (Delete("a", "c"), 1),
        (Put("a", "3"), 2),
        (RequestProgress, 1),
        (Cancel(0), 1),
        (Cancel(77), 0),
        (Put("a", "4"), 1),
        (Cancel(1), 1),
        // Client-assigned IDs.
        (Watch(numbered(9, watch("x", "", 0))), 1),
        (Watch(numbered(9, watch("y", "", 0))), 1),
        (Put("x", "1"), 1),
        (Watch(without(FilterType::Noput, watch("x", "", 0))), 1),
        (Watch(without(FilterType::Nodelete, watch("x", "", 0))), 1),
        (Delete("x", ""), 2),
        (Put("x", "2"), 2),
        // Unbounded and empty ranges.
        (Watch(watch("w", "\0", 0)), 1),
        (Watch(watch("", "\0", 0)), 1),
        (Watch(watch("d", "c", 0)), 1),
        (Put("c", "1"), 1),
        (Put("z", "1"), 2),
        // Future and compacted revisions.
        (Watch(watch("f", "", 15)), 1),
        (Put("f", "1"), 1),
        (Put("f", "2"), 2),
        (Put("f", "3"), 2),
        (Compact(8), 0),
        (Watch(watch("a", "", 7)), 2),
        (Watch(with_previous(watch("a", "", 8))), 2),
        (Watch(with_previous(watch("zz", "", 0))), 1),
        (Put("zz", "1"), 3),
        (Replace("zz"), 3),
    ]
}

/// Clears the fields of a response that differ between servers.
fn clear_ids(mut response: WatchResponse) -> WatchResponse {
    let header = response.header.as_mut().expect("response should have a header");
    header.cluster_id = 0;
    header.member_id = 0;
    header.raft_term = 0;
    response
}

async fn put(server: &Server, key: &str, value: &str) -> i64 {
    let put = PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    };
    let response = server.kv().await.put(put).await.expect("put should succeed");
    let header = response.into_inner().header;
    header.expect("response should have a header").revision
}

/// Runs the script and returns the responses to each step.
async fn run(server: &Server) -> Vec<Vec<WatchResponse>> {
    let mut kv = server.kv().await;
    let mut watches = Watches::open(server.channel().await).await;
    let mut all = Vec::new();
    for (step, count) in script() {
        match step {
            Action::Watch(request) => {
                watches.send_request(RequestUnion::CreateRequest(request)).await
            }
            Action::Cancel(watch_id) => {
                let request = WatchCancelRequest { watch_id };
                watches.send_request(RequestUnion::CancelRequest(request)).await;
            }
            Action::RequestProgress => watches.request_progress().await,
            Action::Put(key, value) => {
                let request =
                    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
                kv.put(request).await.expect("put should succeed");
            }
            Action::Delete(key, range_end) => {
                let request = DeleteRangeRequest {
                    key: key.into(),
                    range_end: range_end.into(),
                    prev_kv: false,
                };
                kv.delete_range(request).await.expect("delete should succeed");
            }
            Action::Replace(key) => {
                let delete = Request::RequestDeleteRange(DeleteRangeRequest {
                    key: key.into(),
                    range_end: "\0".into(),
                    prev_kv: false,
                });
                let put =
                    Request::RequestPut(PutRequest { key: key.into(), ..PutRequest::default() });
                let operation = |request| RequestOp { request: Some(request) };
                let txn = TxnRequest {
                    success: [delete, put].map(operation).into(),
                    ..TxnRequest::default()
                };
                kv.txn(txn).await.expect("transaction should succeed");
            }
            Action::Compact(revision) => {
                let request = CompactionRequest { revision, physical: true };
                kv.compact(request).await.expect("compaction should succeed");
            }
        }
        let mut responses = Vec::new();
        for _ in 0..count {
            responses.push(clear_ids(watches.next().await));
        }
        // Watches on the same stream are independent, so the order of their responses does not
        // matter.
        responses.sort_by_key(|response| (response.watch_id, !response.created));
        all.push(responses);
    }
    all
}

#[test]
fn watch_responses_match_etcd() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    let etcd = Server::etcd(Path::new(&etcd));
    let ours = Server::single();
    let (expected, actual) = block_on(async { tokio::join!(run(&etcd), run(&ours)) });
    let steps = script().into_iter().zip(expected.into_iter().zip(actual));
    let differences = steps.filter(|(_, (expected, actual))| expected != actual);
    let differences: Vec<String> = differences
        .map(|(step, (expected, actual))| {
            format!("{step:?}\n  etcd: {expected:?}\n  ours: {actual:?}")
        })
        .collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Older versions of etcd accepted a watch with a negative start revision and served it from
/// revision 1.
#[test]
fn watch_from_negative_revision_is_rejected() {
    let server = Server::single();
    block_on(async {
        let mut watches = Watches::open(server.channel().await).await;
        let response = watches.watch(watch("a", "", -1)).await;
        assert!(response.created && response.canceled, "{response:?}");
        assert_eq!(response.watch_id, -1);
        assert!(response.cancel_reason.contains("compacted"), "{response:?}");
    });
}

/// A watch without a start revision begins right after the revision in its first response, even
/// under concurrent writes.
#[test]
fn new_watch_misses_no_concurrent_write() {
    const WATCHES: usize = 500;
    let server = Server::single();
    block_on(async {
        let mut kv = server.kv().await;
        let writing = tokio::spawn(async move {
            loop {
                let put = PutRequest { key: "key".into(), ..PutRequest::default() };
                kv.put(put).await.expect("put should succeed");
            }
        });
        let mut watches = Watches::open(server.channel().await).await;
        for _ in 0..WATCHES {
            let created = watches.watch(watch("key", "", 0)).await;
            let first = watches.next().await;
            let event = first.events[0].kv.as_ref().expect("event should have a key");
            assert_eq!(event.mod_revision, revision(&created) + 1);
            let watch_id = created.watch_id;
            let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id });
            watches.send_request(cancel).await;
            while !watches.next().await.canceled {}
        }
        writing.abort();
    });
}

/// Kubernetes treats a progress notification as proof that its cached lists are up to date.
#[test]
fn progress_is_reported_only_after_all_events() {
    const KEYS: usize = 300;
    let server = Server::single();
    block_on(async {
        let value = "x".repeat(10_000);
        let mut newest = 0;
        for _ in 0..KEYS {
            newest = put(&server, "key", &value).await;
        }
        let mut watches = Watches::open(server.channel().await).await;
        watches.watch(watch("key", "", 0)).await;
        watches.watch(watch("key", "", 1)).await;
        watches.request_progress().await;
        let mut received = 0;
        let progress = loop {
            let response = watches.next().await;
            match response.watch_id {
                -1 => break response,
                _ => received += response.events.len(),
            }
        };
        assert_eq!((received, revision(&progress)), (KEYS, newest));
        // A reconnecting client resumes after the reported revision, so the server must not report
        // progress until it has reached the watch's start revision.
        watches.watch(watch("key", "", newest + 4)).await;
        watches.request_progress().await;
        for _ in 0..3 {
            put(&server, "key", "").await;
        }
        let progress = loop {
            let response = watches.next().await;
            if response.watch_id == -1 {
                break response;
            }
        };
        assert_eq!(revision(&progress), newest + 3);
    });
}

#[test]
fn idle_watch_gets_requested_progress_notifications() {
    for flag in ["watch", "experimental-watch"] {
        let server = Server::single_with(&[&format!("--{flag}-progress-notify-interval=100ms")]);
        block_on(async {
            let mut watches = Watches::open(server.channel().await).await;
            watches.watch(watch("key", "", 0)).await;
            let with_progress = WatchCreateRequest { progress_notify: true, ..watch("key", "", 0) };
            watches.watch(with_progress).await;
            let other = put(&server, "other", "").await;
            loop {
                let response = watches.next().await;
                assert_eq!((response.watch_id, response.events.len()), (1, 0));
                if revision(&response) == other {
                    break;
                }
            }
        });
    }
}

/// On shutdown, Little Raft cancels long-running requests, whereas etcd closes their connections.
/// Clients fail over in either case.
#[test]
fn shutdown_cancels_long_running_requests_immediately() {
    let mut server = Server::single();
    block_on(async {
        let channel = server.channel().await;
        let mut watches = Watches::open(channel.clone()).await;
        watches.watch(watch("key", "", 0)).await;
        let mut locks = LockClient::new(channel.clone());
        let lock = LockRequest { name: "lock".into(), lease: 0 };
        locks.lock(lock.clone()).await.expect("lock should be free");
        let waiting = tokio::spawn(async move { locks.lock(lock).await });
        let client = server.client();
        let queue = async || client.get_all("lock/", None).await.expect("read should succeed").1;
        while queue().await.len() < 2 {}
        let all = HealthCheckRequest::default();
        let health = HealthClient::new(channel.clone()).watch(all).await;
        let mut health = health.expect("health watch should start").into_inner();
        health.message().await.expect("request should succeed");
        let (requests, receiver) = channel_of_requests();
        let unknown = LeaseKeepAliveRequest { id: 1 };
        requests.send(unknown).await.expect("request should be queued");
        let renewals = LeaseClient::new(channel).lease_keep_alive(receiver).await;
        let mut renewals = renewals.expect("stream should open").into_inner();
        renewals.message().await.expect("request should succeed");
        server.request_stop();
        let status = [
            watches.next_or_end().await.expect_err("request should fail on shutdown"),
            renewals.message().await.expect_err("request should fail on shutdown"),
            waiting
                .await
                .expect("task should not panic")
                .expect_err("request should fail on shutdown"),
        ];
        for status in status {
            assert_eq!(status.message(), "etcdserver: server stopped");
        }
        assert_eq!(health.message().await.expect("stream should end cleanly"), None);
        until("the server to exit", || server.exit_status().is_some());
        // The server logs this warning if it waits until the end of the grace period.
        assert!(!server.logged().contains("aborted at shutdown"));
    });
}

/// The events of one revision are split across responses only if the watch allows fragmentation.
#[test]
fn large_revision_is_fragmented_if_allowed() {
    const VALUE_BYTES: usize = 700_000;
    let server = Server::single();
    block_on(async {
        let mut watches = Watches::open(server.channel().await).await;
        watches.watch(watch("a", "c", 0)).await;
        let in_parts = WatchCreateRequest { fragment: true, ..watch("a", "c", 0) };
        watches.watch(in_parts).await;
        let put = |key: &'static str| RequestOp {
            request: Some(Request::RequestPut(PutRequest {
                key: key.into(),
                value: vec![b'x'; VALUE_BYTES].into(),
                ..PutRequest::default()
            })),
        };
        let txn = TxnRequest { success: ["a", "b"].map(put).into(), ..TxnRequest::default() };
        server.kv().await.txn(txn).await.expect("transaction should succeed");
        let mut received = Vec::new();
        for _ in 0..3 {
            let response = watches.next().await;
            received.push((response.watch_id, response.events.len(), response.fragment));
        }
        // The watches' responses may be interleaved.
        received.sort_by_key(|(watch, _, _)| *watch);
        assert_eq!(received, [(0, 2, false), (1, 1, true), (1, 1, false)]);
    });
}

#[test]
fn require_leader_watch_opens_during_an_election() {
    let mut servers = Server::three_with_elections(&["--election-timeout=3000"]);
    retry(&servers[0].client_url, &["put", "key", "x"]);
    servers[1..].iter_mut().for_each(Server::kill);
    until("the member to lose its leader", || {
        http(servers[0].address(), "/metrics").contains("\netcd_server_has_leader 0\n")
    });
    block_on(async {
        let first = RequestUnion::CreateRequest(watch("key", "", 0));
        let opened = Watches::open_with(servers[0].channel().await, first, true).await;
        let mut watches = opened.expect("watch should be accepted");
        assert!(watches.next().await.created);
    });
}

#[test]
fn require_leader_watch_ends_without_leader() {
    let mut servers = Server::three_with_elections(&[]);
    retry(&servers[0].client_url, &["put", "key", "x"]);
    block_on(async {
        let first = || RequestUnion::CreateRequest(watch("key", "", 0));
        let channel = servers[0].channel().await;
        let requiring_leader = Watches::open_with(channel.clone(), first(), true).await;
        let mut requiring_leader = requiring_leader.expect("cluster should have a leader");
        requiring_leader.next().await;
        let mut ordinary = Watches::open(channel.clone()).await;
        ordinary.watch(watch("key", "", 0)).await;
        servers[1..].iter_mut().for_each(Server::kill);
        let status =
            requiring_leader.next_or_end().await.expect_err("watch should end without a leader");
        assert_eq!(status.message(), "etcdserver: no leader");
        let rejected = Watches::open_with(channel, first(), true).await;
        assert!(rejected.is_err(), "new watches should be rejected without a leader");
        // The other watch resumes where it left off.
        servers[1..].iter_mut().for_each(Server::restart);
        let client = servers[1].client();
        let written =
            eventually_async(async || match client.put("key", "", Duration::from_secs(5)).await {
                Outcome::Acknowledged { revision } => Ok(revision),
                outcome => Err(format!("{outcome:?}")),
            })
            .await;
        // An earlier attempt may also have been applied.
        let is_written = |event: &Event| {
            event.kv.as_ref().expect("event should have a key").mod_revision == written
        };
        while !ordinary.next().await.events.iter().any(is_written) {}
    });
}
