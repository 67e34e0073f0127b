//! Backup streams that are never read must not occupy the threads that serve other clients' reads.

use std::time::Duration;

use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::{PutRequest, RangeRequest, SnapshotRequest};
use tokio::task::JoinSet;

use crate::common::Server;
use crate::common::timeouts::block_on;

const MEGABYTES: usize = 8;
/// The number of concurrent backups, which exceeds the number of server threads for reads.
const BACKUPS: usize = 600;
const TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn unread_backups_do_not_block_reads() {
    let server = Server::single_with_long_timeout(&[]);
    block_on(async {
        let mut kv = server.kv().await;
        for number in 0..MEGABYTES {
            let put = PutRequest {
                key: format!("key{number}").into(),
                value: vec![b'x'; 1 << 20].into(),
                ..PutRequest::default()
            };
            kv.put(put).await.expect("write should succeed");
        }
        let channel = server.channel().await;
        let mut backups = JoinSet::new();
        for _ in 0..BACKUPS {
            let mut client = MaintenanceClient::new(channel.clone());
            backups.spawn(async move { client.snapshot(SnapshotRequest {}).await });
        }
        let first = backups.join_next().await.expect("requests should be pending");
        let _unread = first.expect("task should not panic").expect("backup should start");
        for _ in 0..10 {
            let keys = RangeRequest {
                key: "key".into(),
                range_end: "kez".into(),
                keys_only: true,
                ..RangeRequest::default()
            };
            let read = tokio::time::timeout(TIMEOUT, kv.range(keys)).await;
            let read = read.expect("read should not wait for backups");
            assert_eq!(read.expect("request should succeed").into_inner().count, 8);
        }
    });
}
