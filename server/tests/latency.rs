//! Checks the server's latency during long requests and at shutdown.
//!
//! These are benchmarks, so they need an optimized build and an idle host. `.ci/long latency` runs
//! them, with the path of etcd's binary in `LITTLE_RAFT_ETCD`.

mod common;

use std::path::Path;
use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{DeleteRangeRequest, RequestOp, TxnRequest};
use littleraft_test_support::{free_address, skipped};
use tokio::sync::watch;
use tokio::task::JoinSet;

use common::Server;
use common::sorting::{put, sort};
use common::timeouts::block_on;

const KEYS: usize = 30_000;
/// etcd's limit on operations per transaction.
const PUTS: usize = 128;
/// A put latency below this threshold always passes, because unrelated load on the host can cause
/// such a delay.
const NOISE: Duration = Duration::from_millis(300);

async fn fill(server: &Server) {
    let mut transactions = JoinSet::new();
    let kv = server.kv().await;
    for first in (0..KEYS).step_by(PUTS) {
        let puts = (first..first + PUTS).map(|number| RequestOp {
            request: Some(Request::RequestPut(put(format!("many/{number}")))),
        });
        let request = TxnRequest { success: puts.collect(), ..TxnRequest::default() };
        let mut kv = kv.clone();
        transactions.spawn(async move { kv.txn(request).await.expect("write should succeed") });
    }
    transactions.join_all().await;
}

async fn delete(server: &Server) {
    let request =
        DeleteRangeRequest { key: "many/".into(), range_end: "many0".into(), prev_kv: false };
    let deleted = server.kv().await.delete_range(request).await;
    let deleted = deleted.expect("delete should succeed").into_inner().deleted;
    assert!(deleted >= KEYS as i64, "{deleted}");
}

/// Returns the maximum put latency while `long` is running.
async fn longest_put(server: &Server, long: impl Future<Output = ()>) -> Duration {
    let mut kv = server.kv().await;
    let (ended, has_ended) = watch::channel(false);
    let puts = tokio::spawn(async move {
        let mut longest = Duration::ZERO;
        while !*has_ended.borrow() {
            let started_at = Instant::now();
            kv.put(put("other".into())).await.expect("put should succeed");
            longest = longest.max(started_at.elapsed());
        }
        longest
    });
    long.await;
    ended.send_replace(true);
    puts.await.expect("task should not panic")
}

#[test]
fn put_latency_during_long_requests_is_comparable_to_etcd() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    block_on(async {
        let etcd = longest_waits(Server::etcd(Path::new(&etcd))).await;
        let ours = longest_waits(Server::single_with_long_timeout(&[])).await;
        println!("maximum latency during reads and deletion: etcd {etcd:?}, ours {ours:?}");
        assert!((0..2).all(|at| ours[at] <= 3 * etcd[at].max(NOISE)));
    });
}

/// Returns the maximum put latency during reads and during a deletion.
async fn longest_waits(server: Server) -> [Duration; 2] {
    fill(&server).await;
    let during_reads = longest_put(&server, sort(&server)).await;
    [during_reads, longest_put(&server, delete(&server)).await]
}

#[test]
fn hanging_collector_does_not_delay_shutdown() {
    block_on(async {
        let address = free_address();
        let silent = tokio::net::TcpListener::bind(address).await;
        let silent = silent.expect("port should be free");
        let mut server = Server::single_with(&[
            "--enable-distributed-tracing",
            "--distributed-tracing-sampling-rate=1000000",
            &format!("--distributed-tracing-address={address}"),
        ]);
        let written = server.kv().await.put(put("key".into())).await;
        written.expect("put should succeed");
        let _held = silent.accept().await.expect("exporter should connect");
        let started_at = Instant::now();
        server.stop();
        assert!(started_at.elapsed() < Duration::from_secs(5));
    });
}
