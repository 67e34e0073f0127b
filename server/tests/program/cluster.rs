//! Tests a cluster of three processes. Acknowledged writes must survive `kill -9` of any one
//! replica, and of all replicas at once.

use std::time::Duration;

use bytes::Bytes;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest, StatusRequest};
use littleraft_test_support::{eventually_async, until};

use crate::common::timeouts::block_on;
use crate::common::{Server, free_url, http};

async fn put(servers: &[Server], from: usize, key: &str) {
    put_value(servers, from, key, Bytes::from_static(b"value")).await;
}

async fn put_value(servers: &[Server], from: usize, key: &str, value: Bytes) {
    let request = PutRequest { key: Bytes::from(key.to_owned()), value, ..PutRequest::default() };
    eventually_async(async || servers[from].kv().await.put(request.clone()).await).await;
}

async fn count(server: &Server) -> i64 {
    let request = RangeRequest {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        count_only: true,
        ..RangeRequest::default()
    };
    let response = eventually_async(async || server.kv().await.range(request.clone()).await);
    response.await.into_inner().count
}

/// Returns the server that reports itself as the leader.
pub async fn leader(servers: &[Server]) -> usize {
    eventually_async(async || {
        for (number, server) in servers.iter().enumerate() {
            let mut client = MaintenanceClient::new(server.channel().await);
            if let Ok(response) = client.status(StatusRequest {}).await {
                let response = response.into_inner();
                let member_id = response.header.as_ref().map(|header| header.member_id);
                if member_id == Some(response.leader) {
                    return Ok(number);
                }
            }
        }
        Err("no leader was elected")
    })
    .await
}

#[test]
fn acknowledged_writes_survive_kill_9() {
    block_on(async {
        let mut servers = Server::three_with_elections(&[]);
        for n in 0..30 {
            put(&servers, n % 3, &format!("before{n}")).await;
        }
        for server in &servers {
            assert_eq!(count(server).await, 30, "{}", server.client_url);
        }
        let old_leader = leader(&servers).await;
        servers[old_leader].kill();
        for n in 0..10 {
            put(&servers, (old_leader + 1 + n % 2) % 3, &format!("without{n}")).await;
        }
        servers[old_leader].restart();
        assert_eq!(count(&servers[old_leader]).await, 40, "the old leader has caught up");
        servers.iter_mut().for_each(Server::kill);
        servers.iter_mut().for_each(Server::restart);
        for server in &servers {
            assert_eq!(count(server).await, 40, "{}", server.client_url);
        }
        put(&servers, 0, "after").await;
        assert_eq!(count(&servers[2]).await, 41);
    });
}

#[test]
fn leader_transfers_leadership_before_it_stops_serving() {
    until("a transfer within its timeout", || {
        block_on(async {
            let mut servers = Server::three();
            let mut leader = servers.remove(leader(&servers).await);
            put(&servers, 0, "before").await;
            let mut kv = servers[0].kv().await;
            let before = leader.logged().len();
            leader.request_stop();
            while leader.exit_status().is_none() {
                let request =
                    PutRequest { key: Bytes::from_static(b"during"), ..PutRequest::default() };
                kv.put(request).await.expect("put should succeed");
            }
            let log = &leader.logged()[before..];
            let (serving, _) = log.split_once(" stopping").expect(log);
            let is_transferred = serving.contains("stepped down");
            assert!(is_transferred || serving.contains("timed out"), "{log}");
            is_transferred
        })
    });
}

/// As in etcd, the reported Raft index excludes uncommitted entries that exist only in the leader's
/// log.
#[test]
fn status_reports_commit_index_as_raft_index() {
    block_on(async {
        let mut servers = Server::three();
        put(&servers, 0, "key").await;
        let survivor = leader(&servers).await;
        for offset in [1, 2] {
            servers[(survivor + offset) % 3].kill();
        }
        let unconfirmed = put(&servers, survivor, "lonely");
        let confirmed = tokio::time::timeout(Duration::from_secs(1), unconfirmed).await;
        confirmed.expect_err("write should not commit without a quorum");
        let mut client = MaintenanceClient::new(servers[survivor].channel().await);
        let status = client.status(StatusRequest {}).await.expect("server should respond");
        let status = status.into_inner();
        assert_eq!(status.raft_index, status.raft_applied_index);
    });
}

/// While one replica is down, the test writes enough data to trigger a flush of the store's file
/// and a compaction of the log.
#[test]
fn lagging_replica_catches_up_after_compaction() {
    block_on(async {
        let mut servers = Server::three_with_elections(&["--snapshot-count", "20"]);
        put(&servers, 0, "first").await;
        let lagging = (leader(&servers).await + 1) % 3;
        servers[lagging].kill();
        // The store flushes as soon as 16 MiB are pending.
        let value = Bytes::from(vec![b'x'; 1 << 20]);
        for number in 0..40 {
            let key = format!("key{number}");
            put_value(&servers, (lagging + 1) % 3, &key, value.clone()).await;
        }
        servers[lagging].restart();
        assert_eq!(count(&servers[lagging]).await, 41);
    });
}

#[test]
fn replica_listens_on_all_peer_urls() {
    let mut server = Server::single();
    block_on(put(std::slice::from_ref(&server), 0, "key"));
    server.kill();
    let first = server.flag("--listen-peer-urls");
    let second = free_url();
    server.set_flag("--listen-peer-urls", &format!("{first},{second}"));
    server.restart();
    let joiner = Server::joining_at("two", &free_url(), &second);
    assert_eq!(block_on(count(&joiner)), 1);
}

#[test]
fn initial_members_wait_for_each_other() {
    let full = ["--initial-witnesses", "m1"];
    let witness = [full[0], full[1], "--witness"];
    // The invalid flag keeps the last member from starting.
    let late = [full[0], full[1], "--log-level", "invalid"];
    let mut servers = Server::cluster_with_elections(&[&full, &witness, &late]);
    let missing = format!("waiting for m2={}", servers[2].flag("--listen-peer-urls"));
    for server in &mut servers[..2] {
        until("the reason", || server.logged().contains(&missing));
        assert!(http(server.address(), "/livez").starts_with("HTTP/1.1 200"));
        for path in ["/health", "/readyz"] {
            let response = http(server.address(), path);
            assert!(response.starts_with("HTTP/1.1 503"), "{response}");
            assert!(response.contains("needs all initial members"), "{response}");
        }
        assert_eq!(server.stop().code(), Some(0));
        server.restart();
    }
    servers[2].drop_flag("--log-level");
    servers[2].restart();
    until("all members", || servers.iter().all(Server::is_ready));
}
