//! While the server sorts or deletes many keys, the latency of another client's puts must be
//! comparable to etcd's in the same run.
//!
//! `LITTLE_RAFT_ETCD` is the path of etcd's binary, as in `differential.rs`.

use std::path::Path;
use std::time::{Duration, Instant};

use little_raft_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use little_raft_api::etcdserverpb::request_op::Request;
use little_raft_api::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::bound::block_on;
use crate::common::Server;
use crate::common::skipped::skipped;

const KEYS: usize = 30_000;
/// etcd's limit on operations per transaction.
const PUTS: usize = 128;
/// The number of concurrent reads, which exceeds the number of server threads that handle client
/// requests.
const READS: usize = 8;
/// A put latency below this threshold always passes, because unrelated load on the host can cause
/// such a delay.
const NOISE: Duration = Duration::from_millis(300);

fn put(key: String) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: "value".into(),
        ..PutRequest::default()
    }
}

async fn fill(server: &Server) {
    let mut transactions = JoinSet::new();
    let kv = server.kv().await;
    for first in (0..KEYS).step_by(PUTS) {
        let puts = (first..first + PUTS).map(|number| RequestOp {
            request: Some(Request::RequestPut(put(format!("many/{number}")))),
        });
        let request = TxnRequest {
            success: puts.collect(),
            ..TxnRequest::default()
        };
        let mut kv = kv.clone();
        transactions.spawn(async move { kv.txn(request).await.expect("write should succeed") });
    }
    transactions.join_all().await;
}

/// Reads all keys sorted by value, both with plain range requests and inside transactions. The
/// responses are small, so that the work is done by the server rather than the client.
async fn sort(server: &Server) {
    let mut reads = JoinSet::new();
    for number in 0..READS {
        let mut kv = server.kv().await;
        let request = RangeRequest {
            key: "many/".into(),
            range_end: "many0".into(),
            limit: 1,
            sort_order: SortOrder::Descend.into(),
            sort_target: SortTarget::Value.into(),
            ..RangeRequest::default()
        };
        let txn = TxnRequest {
            success: vec![RequestOp {
                request: Some(Request::RequestRange(request.clone())),
            }],
            ..TxnRequest::default()
        };
        reads.spawn(async move {
            match number % 2 {
                0 => drop(kv.range(request).await.expect("read should succeed")),
                _ => drop(kv.txn(txn).await.expect("read should succeed")),
            }
        });
    }
    reads.join_all().await;
}

async fn delete(server: &Server) {
    let request = DeleteRangeRequest {
        key: "many/".into(),
        range_end: "many0".into(),
        prev_kv: false,
    };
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
            let begun = Instant::now();
            kv.put(put("other".into()))
                .await
                .expect("put should succeed");
            longest = longest.max(begun.elapsed());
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
        let mut all = Vec::new();
        // Other load on the host can only increase latency, so the test passes if any one run is
        // fast enough.
        for _ in 0..3 {
            let ours = longest_waits(Server::ours_with_long_timeout(&[])).await;
            println!("maximum latency during reads and deletion: etcd {etcd:?}, ours {ours:?}");
            // Allow extra time, because tests use an unoptimized build.
            if (0..2).all(|at| ours[at] <= 3 * etcd[at].max(NOISE)) {
                return;
            }
            all.push(ours);
        }
        panic!("etcd: {etcd:?}, ours: {all:?}");
    });
}

/// Returns the maximum put latency during reads and during a deletion.
async fn longest_waits(server: Server) -> [Duration; 2] {
    fill(&server).await;
    let beside_reads = longest_put(&server, sort(&server)).await;
    [beside_reads, longest_put(&server, delete(&server)).await]
}

/// Returns the server's peak resident memory in KiB.
#[cfg(target_os = "linux")]
fn memory_kb(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid()));
    let status = status.expect("process should be running");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak = peak
        .expect("field should be present")
        .trim_end_matches("kB")
        .trim();
    peak.parse().expect("value should be a number")
}

/// Each of these requests reads all values, and returns one key.
#[cfg(target_os = "linux")]
#[test]
fn sorting_by_value_does_not_hold_all_values_in_memory() {
    // A transaction may read 64 MiB.
    const MEGABYTES: u64 = 48;
    let server = Server::ours();
    block_on(async {
        let mut kv = server.kv().await;
        for number in 0..MEGABYTES {
            let put = PutRequest {
                value: vec![b'x'; 1 << 20].into(),
                ..put(format!("many/{number}"))
            };
            kv.put(put).await.expect("write should succeed");
        }
        let before = memory_kb(&server);
        sort(&server).await;
        sort(&server).await;
        let taken = (memory_kb(&server) - before) >> 10;
        println!("{taken} MiB of additional memory");
        assert!(taken < 4 * MEGABYTES, "{taken} MiB");
    });
}
