//! Long requests beside short ones: while a server sorts or deletes very many keys, a put of another client waits about
//! as long as on etcd, in the same run.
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
/// The most puts that etcd takes in one transaction.
const PUTS: usize = 128;
/// More reads at once than the server has threads for all clients.
const READS: usize = 8;
/// A busy machine holds up any put for so long.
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
        transactions.spawn(async move { kv.txn(request).await.expect("there is room") });
    }
    transactions.join_all().await;
}

/// Sorts all keys by their values, also in transactions. The answer is small, so that only the server has much to do.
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
                0 => drop(kv.range(request).await.expect("it is read")),
                _ => drop(kv.txn(txn).await.expect("it is read")),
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
    let deleted = deleted.expect("it is deleted").into_inner().deleted;
    assert!(deleted >= KEYS as i64, "{deleted}");
}

/// Returns the longest time that a put takes while `long` is under way.
async fn longest_put(server: &Server, long: impl Future<Output = ()>) -> Duration {
    let mut kv = server.kv().await;
    let (ended, has_ended) = watch::channel(false);
    let puts = tokio::spawn(async move {
        let mut longest = Duration::ZERO;
        while !*has_ended.borrow() {
            let begun = Instant::now();
            kv.put(put("other".into())).await.expect("it is put");
            longest = longest.max(begun.elapsed());
        }
        longest
    });
    long.await;
    ended.send_replace(true);
    puts.await.expect("no panic")
}

#[test]
fn a_put_waits_for_long_requests_about_as_long_as_on_etcd() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD names no etcd; .ci/install-etcd prints one");
    };
    block_on(async {
        let etcd = longest_waits(Server::etcd(Path::new(&etcd))).await;
        let mut all = Vec::new();
        // Other programs can only make a wait longer, so one good run is enough.
        for _ in 0..3 {
            let ours = longest_waits(Server::ours()).await;
            println!("beside reads and beside a deletion, on etcd and here: {etcd:?}, {ours:?}");
            // Tests run a build that isn't optimized, so it may take longer than a release does.
            if (0..2).all(|at| ours[at] <= 3 * etcd[at].max(NOISE)) {
                return;
            }
            all.push(ours);
        }
        panic!("etcd: {etcd:?}, ours: {all:?}");
    });
}

/// Returns the longest waits of a put: beside reads, and beside a deletion.
async fn longest_waits(server: Server) -> [Duration; 2] {
    fill(&server).await;
    let beside_reads = longest_put(&server, sort(&server)).await;
    [beside_reads, longest_put(&server, delete(&server)).await]
}

/// Returns the most memory that a server has had.
#[cfg(target_os = "linux")]
fn memory_kb(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.child.id()));
    let status = status.expect("it runs");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak = peak.expect("it is listed").trim_end_matches("kB").trim();
    peak.parse().expect("it is a number")
}

/// Each of these requests reads all values, and returns one key.
#[cfg(target_os = "linux")]
#[test]
fn sorting_all_values_takes_no_memory_for_all_of_them() {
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
            kv.put(put).await.expect("there is room");
        }
        let before = memory_kb(&server);
        sort(&server).await;
        sort(&server).await;
        let taken = (memory_kb(&server) - before) >> 10;
        println!("{taken} MiB were taken");
        assert!(taken < 4 * MEGABYTES, "{taken} MiB");
    });
}
