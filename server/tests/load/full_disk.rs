//! Tests for a full disk. Leadership must move to a replica with free space, reads must continue,
//! and no acknowledged write may be lost. The affected replica must recover automatically once
//! space is available again.

use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::PutRequest;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_launcher::client::Outcome;
use tonic::Code;

use crate::cluster::TestCluster;
use crate::cluster::replicas::COUNT;
use crate::common::tmpfs::Disk;
use crate::concurrency::block_on;

/// Starts a cluster with one small disk per replica, if the current user may mount them.
async fn start_on_small_disks() -> Option<(TestCluster, Vec<Disk>)> {
    let mut cluster = TestCluster::new(&[]);
    let disks = (0..COUNT)
        .map(|replica| Disk::at(&cluster.replicas.data_dir(replica), "size=24m"))
        .collect::<Option<_>>()?;
    cluster.start_all().await;
    Some((cluster, disks))
}

#[test]
fn leader_with_full_disk_transfers_leadership_and_recovers() {
    block_on(async {
        let Some((mut cluster, disks)) = start_on_small_disks().await else {
            return;
        };
        let writer = cluster.write(4);
        cluster.wait_for_writes(&writer, 100).await;
        let full = cluster.wait_for_leader().await;
        disks[full].fill();
        // These writes use up the space that the log had reserved.
        let started_at = Instant::now();
        let mut number = 0;
        cluster
            .until("another leader", async |cluster| {
                number += 1;
                let key = format!("large/{number}");
                let value = "x".repeat(256 << 10);
                let client = &cluster.clients[(full + 1) % COUNT];
                client.put(&key, &value, Duration::from_secs(2)).await;
                let status = cluster.clients[(full + 1) % COUNT].status(Duration::from_secs(1));
                let full_status =
                    cluster.clients[full].status(Duration::from_secs(1)).await.ok()?;
                let status = status.await.ok()?;
                let own = full_status.header?.member_id;
                (status.leader != 0 && status.leader != own).then_some(())
            })
            .await;
        println!("leadership moved after {:?} and {number} writes", started_at.elapsed());
        cluster.wait_for_writes(&writer, 100).await;
        disks[full].empty();
        cluster.wait_for_leader().await;
        let ledger = writer.stop().await;
        cluster.verify(&ledger).await;
    });
}

#[test]
fn writes_are_rejected_until_full_disks_have_space() {
    block_on(async {
        let Some((mut cluster, disks)) = start_on_small_disks().await else {
            return;
        };
        let writer = cluster.write(4);
        cluster.wait_for_writes(&writer, 100).await;
        disks.iter().for_each(Disk::fill);
        let channel = cluster.channel(0).await;
        let mut number = 0;
        let rejected = cluster
            .until("a write to be rejected for lack of space", async |_| {
                number += 1;
                let request = PutRequest {
                    key: format!("large/{number}").into(),
                    value: vec![b'x'; 256 << 10].into(),
                    ..PutRequest::default()
                };
                let put = KvClient::new(channel.clone()).put(request).await;
                put.err()
                    .filter(|status| status.code() == Code::ResourceExhausted)
                    // A write to the log may fail before a write to the store does, in which case
                    // the error message differs from etcd's.
                    .filter(|status| !status.message().contains("log"))
            })
            .await;
        assert_eq!(rejected.message(), "etcdserver: mvcc: database space exceeded");
        cluster
            .until("every member to report the alarm", async |cluster| {
                for client in &cluster.clients[..COUNT] {
                    let status = client.status(Duration::from_secs(1)).await.ok()?;
                    if !status.errors.iter().any(|error| error.contains("NOSPACE")) {
                        return None;
                    }
                }
                Some(())
            })
            .await;
        let ledger = writer.stop().await;
        for client in &cluster.clients[..COUNT] {
            let found = client.get_all_local("write/").await.expect("reads should still succeed");
            assert!(found.len() > 50);
        }
        disks.iter().for_each(Disk::empty);
        cluster
            .until("writes to resume", async |cluster| {
                let put = cluster.clients[0].put("after", "x", Duration::from_secs(10));
                matches!(put.await, Outcome::Acknowledged { .. }).then_some(())
            })
            .await;
        cluster.verify(&ledger).await;
    });
}

#[test]
fn restarts_on_full_disks_lose_no_writes() {
    block_on(async {
        let Some((mut cluster, disks)) = start_on_small_disks().await else {
            return;
        };
        let writer = cluster.write(4);
        for last in 0..COUNT {
            cluster.wait_for_writes(&writer, 50).await;
            disks[..=last].iter().for_each(Disk::fill);
            cluster
                .until("the alarm", async |cluster| {
                    let status = cluster.clients[last].status(Duration::from_secs(1));
                    let errors = status.await.ok()?.errors;
                    errors.iter().any(|error| error.contains("NOSPACE")).then_some(())
                })
                .await;
            cluster.replicas.kill(last);
            cluster.replicas.start(last);
            cluster.wait_for_leader().await;
            disks.iter().for_each(Disk::empty);
        }
        cluster.wait_for_writes(&writer, 50).await;
        let ledger = writer.stop().await;
        cluster.verify(&ledger).await;
    });
}
