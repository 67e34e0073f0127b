//! A member that has just started must not serve stale state, even for serializable reads.

use std::fs;
use std::pin::pin;
use std::time::Duration;

use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest, RangeResponse, WatchCreateRequest};
use littleraft_test_support::until;
use tokio::time::timeout;
use tonic::transport::Channel;

use crate::common::timeouts::block_on;
use crate::common::watches::Watches;
use crate::common::{Server, http, when_available};
use crate::ctl::{self, members, retry};

const KILLS: usize = 3;
const LARGE: usize = 40;
/// How long to wait for a response. A member that serves stale state would respond within this
/// time.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);

/// Performs a serializable read. It times out until the member has caught up.
async fn read_local(channel: Channel) -> RangeResponse {
    let request = RangeRequest { key: "key".into(), serializable: true, ..RangeRequest::default() };
    let read = || async { KvClient::new(channel.clone()).range(request.clone()).await };
    let response = when_available(read).await;
    response.expect("read should eventually succeed").into_inner()
}

/// Watches all keys without a start revision, and returns the revision at which the watch starts.
async fn watch_from_now(channel: Channel) -> (Watches, i64) {
    let all = RequestUnion::CreateRequest(WatchCreateRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..WatchCreateRequest::default()
    });
    let opened = when_available(|| Watches::open_with(channel.clone(), all.clone(), false)).await;
    let mut watches = opened.expect("watch should eventually start");
    let created = watches.next().await;
    (watches, created.header.expect("response should have a header").revision)
}

/// Performs a read and starts a watch concurrently.
async fn read_and_watch(channel: Channel) -> (RangeResponse, Watches, i64) {
    let (read, (watches, start_revision)) =
        tokio::join!(read_local(channel.clone()), watch_from_now(channel));
    (read, watches, start_revision)
}

/// Starts the last member while the other members are paused, sends it a read and a watch request,
/// and then resumes the other members.
async fn query_first(servers: &mut [Server]) -> (RangeResponse, Watches, i64) {
    servers[..2].iter().for_each(|server| server.pause());
    servers[2].restart();
    let mut pending = pin!(read_and_watch(servers[2].channel().await));
    let early = timeout(RESPONSE_TIMEOUT, &mut pending).await;
    let address = servers[2].address();
    let live = http(address, "/livez");
    servers[..2].iter().for_each(|server| server.resume());
    assert!(live.starts_with("HTTP/1.1 200"), "{live}");
    match early {
        Ok(early) => early,
        Err(_) => pending.await,
    }
}

/// Writes the key, and returns the revision.
fn write(endpoints: &str, value: &str) -> i64 {
    retry(endpoints, &["put", "key", value]);
    ctl::revision(endpoints)
}

#[test]
fn restarted_member_serves_no_stale_reads_or_watches() {
    let mut servers = Server::three_with_elections(&[]);
    let others = [&servers[0].client_url[..], &servers[1].client_url].join(",");
    retry(&servers[2].client_url, &["put", "key", "0"]);
    for kill in 1..=KILLS {
        servers[2].kill();
        let value = kill.to_string();
        let written = write(&others, &value);
        block_on(async {
            let (read, mut watches, start_revision) = query_first(&mut servers).await;
            let read = read.kvs.first().map(|kv| kv.value.clone());
            assert_eq!(read, Some(value.into()));
            assert!(
                start_revision >= written,
                "watch started at {start_revision}, before revision {written}"
            );
            retry(&others, &["put", "next", "x"]);
            let events = watches.next().await.events;
            let first = events[0].kv.as_ref().expect("event should have a key");
            assert_eq!(first.key, "next");
        });
    }
}

#[test]
fn readded_wiped_member_never_returns_empty_state() {
    let mut servers = Server::three_with_elections(&[]);
    let others = [&servers[0].client_url[..], &servers[1].client_url].join(",");
    // Write large values first, so that the key written after them takes longer to reach the
    // restarted member.
    block_on(async {
        let kv = servers[0].kv().await;
        for number in 0..LARGE {
            let put = PutRequest {
                key: format!("large{number}").into(),
                value: vec![b'x'; 1_000_000].into(),
                ..PutRequest::default()
            };
            let stored = when_available(|| async { kv.clone().put(put.clone()).await });
            stored.await.expect("put should succeed");
        }
    });
    let written = write(&others, "x");
    let peer = servers[2].flag("--listen-peer-urls");
    let data = servers[2].flag("--data-dir");
    let is_known = || members(&others).iter().any(|row| row.contains("m2"));
    until("the last member to be listed", is_known);
    servers[2].kill();
    let list = members(&others);
    let row = list.iter().find(|row| row.contains(&peer));
    let id = row.and_then(|row| row.split(", ").next());
    retry(&others, &["member", "remove", id.expect("member should be listed")]);
    fs::remove_dir_all(&data).expect("path should exist");
    retry(&others, &["member", "add", "m2", "--peer-urls", &peer]);
    servers[2].set_flag("--initial-cluster-state", "existing");
    servers[2].restart();
    let (read, _, start_revision) =
        block_on(async { read_and_watch(servers[2].channel().await).await });
    assert_eq!(read.count, 1, "{read:?}");
    assert!(
        start_revision >= written,
        "watch started at {start_revision}, before revision {written}"
    );
}
