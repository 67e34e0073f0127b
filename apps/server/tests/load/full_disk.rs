//! Tests for a full disk. Leadership must move to a replica with free space, reads must continue,
//! and no acknowledged write may be lost. The affected replica must recover automatically once
//! space is available again.

use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::PutRequest;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_launcher::client::Outcome;
use tonic::Code;

use crate::common::tmpfs::Disk;
use crate::concurrency::block_on;
use crate::three::TestCluster;
use crate::three::replicas::COUNT;

#[test]
fn leader_with_full_disk_transfers_leadership_and_recovers() {
    block_on(async {
        let mut three = TestCluster::described(&[]);
        let disks: Vec<Disk> = (0..COUNT)
            .map_while(|which| Disk::at(&three.replicas.data_dir(which), "size=24m"))
            .collect();
        if disks.len() < COUNT {
            return;
        }
        three.begin().await;
        let writer = three.write(4);
        three.more(&writer, 100).await;
        let full = three.all_follow().await;
        disks[full].fill();
        // These writes use up the space that the log had reserved.
        let started_at = Instant::now();
        let mut number = 0;
        three
            .until("another leader", async |three| {
                number += 1;
                let key = format!("large/{number}");
                let value = "x".repeat(256 << 10);
                let client = &three.clients[(full + 1) % COUNT];
                client.put(&key, &value, Duration::from_secs(2)).await;
                let status = three.clients[(full + 1) % COUNT].status(Duration::from_secs(1));
                let full_status = three.clients[full]
                    .status(Duration::from_secs(1))
                    .await
                    .ok()?;
                let status = status.await.ok()?;
                let own = full_status.header?.member_id;
                (status.leader != 0 && status.leader != own).then_some(())
            })
            .await;
        println!(
            "leadership moved after {:?} and {number} writes",
            started_at.elapsed()
        );
        three.more(&writer, 100).await;
        disks[full].empty();
        three.all_follow().await;
        let ledger = writer.stop().await;
        three.prove(&ledger).await;
    });
}

#[test]
fn writes_are_rejected_until_full_disks_have_space() {
    block_on(async {
        let mut three = TestCluster::described(&[]);
        let disks: Vec<Disk> = (0..COUNT)
            .map_while(|which| Disk::at(&three.replicas.data_dir(which), "size=24m"))
            .collect();
        if disks.len() < COUNT {
            return;
        }
        three.begin().await;
        let writer = three.write(4);
        three.more(&writer, 100).await;
        disks.iter().for_each(Disk::fill);
        let channel = three.channel(0).await;
        let mut number = 0;
        let rejected = three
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
        assert_eq!(
            rejected.message(),
            "etcdserver: mvcc: database space exceeded"
        );
        three
            .until("every member to report the alarm", async |three| {
                for client in &three.clients[..COUNT] {
                    let status = client.status(Duration::from_secs(1)).await.ok()?;
                    let alarm = status.errors.iter().find(|error| error.contains("NOSPACE"));
                    alarm?;
                }
                Some(())
            })
            .await;
        let ledger = writer.stop().await;
        for client in &three.clients[..COUNT] {
            let found = client
                .get_all_local("write/")
                .await
                .expect("reads should still succeed");
            assert!(found.len() > 50);
        }
        disks.iter().for_each(Disk::empty);
        three
            .until("writes to resume", async |three| {
                let put = three.clients[0].put("after", "x", Duration::from_secs(10));
                matches!(put.await, Outcome::Acknowledged { .. }).then_some(())
            })
            .await;
        three.prove(&ledger).await;
    });
}
