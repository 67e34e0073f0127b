//! Tests the reserved disk space. On a full disk, puts are rejected, but deletions and compactions
//! still succeed even though they need space in the log and the store.

use std::fs;

use littleraft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest,
};
use littleraft_test_support::{eventually_async, until};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::common::timeouts::block_on;
use crate::common::tmpfs::Disk;
use crate::common::{Server, TIMEOUT};

/// The size of the disk. A smaller disk would get a smaller reserve.
const DISK: &str = "size=512m";
const RESERVE_BYTES: u64 = 64 << 20;
const VALUE_BYTES: usize = 500_000;

/// Restarts a server with an empty directory on a small disk, if the current user may mount one.
fn on_small_disk(mut server: Server) -> Option<(Server, Disk)> {
    let disk = Disk::mount(DISK)?;
    server.kill();
    let data_dir = disk.path.join("data");
    server.set_flag("--data-dir", &data_dir.display().to_string());
    server.restart();
    Some((server, disk))
}

fn reserve_bytes(disk: &Disk) -> u64 {
    let reserve = fs::metadata(disk.path.join("data/state/reserve"));
    reserve.expect("reserve file should exist").len()
}

async fn put(kv: &mut KvClient<Channel>, key: &str) -> Result<(), Status> {
    let request = PutRequest {
        key: key.to_owned().into(),
        value: vec![b'x'; VALUE_BYTES].into(),
        ..PutRequest::default()
    };
    kv.put(request).await.map(drop)
}

fn deletion(key: &str, range_end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        prev_kv: false,
    }
}

/// Deletes a key and removes it from the history by compaction. The transaction includes a
/// comparison with a large value, which forces the log to grow.
async fn delete_and_compact(kv: &mut KvClient<Channel>, key: &str) {
    let other_value = TargetUnion::Value(vec![b'y'; VALUE_BYTES].into());
    let compare = vec![Compare {
        result: CompareResult::NotEqual.into(),
        target: CompareTarget::Value.into(),
        key: key.to_owned().into(),
        target_union: Some(other_value),
        ..Compare::default()
    }];
    let success = vec![RequestOp { request: Some(Request::RequestDeleteRange(deletion(key, ""))) }];
    let txn = TxnRequest { compare, success, ..TxnRequest::default() };
    let deleted = kv.txn(txn).await.expect("transaction without puts should succeed");
    let revision = deleted.into_inner().header.expect("response should have a header").revision;
    compact(kv, revision).await;
}

/// Compacts the history and waits until the old revisions have been removed from the store's file.
async fn compact(kv: &mut KvClient<Channel>, revision: i64) {
    let compaction = CompactionRequest { revision, physical: true };
    let compacted = tokio::time::timeout(2 * TIMEOUT, kv.compact(compaction)).await;
    compacted.expect("store should have enough space to flush").expect("compaction should succeed");
}

async fn wait_for_space(kv: &mut KvClient<Channel>) {
    eventually_async(async || put(kv, "more").await).await;
}

#[test]
fn deletions_and_compactions_work_on_full_disk_across_restarts() {
    let Some((mut server, disk)) = on_small_disk(Server::single()) else {
        return;
    };
    block_on(async {
        let mut kv = server.kv().await;
        for number in 0..30 {
            put(&mut kv, &format!("key{number:02}")).await.expect("write should succeed");
        }
        assert_eq!(reserve_bytes(&disk), RESERVE_BYTES);
        // Wait until the store is idle before filling the disk, because a write in progress would
        // run out of space and stop the server.
        compact(&mut kv, 2).await;
        disk.fill();
        let rejected = put(&mut kv, "more").await.expect_err("put should fail on a full disk");
        assert_eq!(rejected.code(), Code::ResourceExhausted, "{rejected}");
        for number in 0..8 {
            delete_and_compact(&mut kv, &format!("key{number:02}")).await;
        }
        put(&mut kv, "more").await.expect_err("put should fail on a full disk");
        server.kill();
        server.restart();
        let mut kv = server.kv().await;
        put(&mut kv, "more").await.expect_err("put should fail on a full disk");
        delete_and_compact(&mut kv, "key08").await;
        disk.empty();
        wait_for_space(&mut kv).await;
        assert_eq!(reserve_bytes(&disk), RESERVE_BYTES, "the reserve should be restored");
    });
    // The server accepts puts again before it logs the recovery.
    for message in ["the disk is full", "disk space is available again"] {
        until(message, || server.logged().contains(message));
    }
}

#[test]
fn deleting_keys_frees_a_full_disk() {
    let Some((server, _disk)) = on_small_disk(Server::single_with_long_timeout(&[])) else {
        return;
    };
    block_on(async {
        let mut kv = server.kv().await;
        let mut number = 0;
        let rejected = loop {
            match put(&mut kv, &format!("key{number}")).await {
                Ok(()) => number += 1,
                Err(status) => break status,
            }
        };
        assert_eq!(rejected.code(), Code::ResourceExhausted, "{rejected}");
        let deleted = kv.delete_range(deletion("key", "kez")).await;
        assert_eq!(deleted.expect("deletion should succeed").into_inner().deleted, number);
        delete_and_compact(&mut kv, "key0").await;
        // Log compaction also frees some space, but not enough for these puts. They succeed only if
        // the space used by the deleted keys has also been freed.
        for _ in 0..number / 2 {
            wait_for_space(&mut kv).await;
        }
    });
}
