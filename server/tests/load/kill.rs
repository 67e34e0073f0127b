//! Tests that kill and pause replicas under load. No acknowledged write may be lost, and no write
//! may be applied twice.

use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::PutRequest;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_launcher::client::Outcome;
use tonic::Code;

use crate::cluster::ledger::value_of;
use crate::cluster::replicas::COUNT;
use crate::cluster::{FAST_FAILOVER, TestCluster};
use crate::concurrency::block_on;

const CYCLES: usize = 20;
const LANES: usize = 8;

/// Returns the replicas that a cycle kills.
fn victims(cycle: usize, leader: usize) -> Vec<usize> {
    match cycle % 4 {
        0 | 2 => vec![leader],
        1 => vec![(leader + 1 + cycle / 4 % 2) % COUNT],
        _ => (0..COUNT).collect(),
    }
}

#[test]
fn twenty_kills_lose_no_writes() {
    block_on(async {
        let mut cluster = TestCluster::start(&FAST_FAILOVER).await;
        let writer = cluster.write(LANES);
        let mut failovers = Vec::new();
        for cycle in 0..CYCLES {
            cluster.wait_for_writes(&writer, 40).await;
            let leader = cluster.wait_for_leader().await;
            let victims = victims(cycle, leader);
            let killed_at = Instant::now();
            if victims.len() == COUNT {
                cluster.replicas.kill_all();
            } else {
                cluster.replicas.kill(victims[0]);
                let pause = cluster.acknowledged_since(&writer, killed_at).await;
                if victims[0] == leader {
                    failovers.push(pause);
                }
            }
            for &victim in &victims {
                cluster.replicas.start(victim);
            }
        }
        cluster.wait_for_writes(&writer, 40).await;
        cluster.wait_for_leader().await;
        let ledger = writer.stop().await;
        cluster.verify(&ledger).await;
        failovers.sort_unstable();
        println!("failover times: {failovers:?}");
    });
}

#[test]
fn paused_leader_is_replaced_and_becomes_follower() {
    block_on(async {
        let mut cluster = TestCluster::start(&[]).await;
        let writer = cluster.write(LANES);
        cluster.wait_for_writes(&writer, 100).await;
        let paused = cluster.wait_for_leader().await;
        let at = Instant::now();
        cluster.replicas.process(paused).pause();
        let pause = cluster.acknowledged_since(&writer, at).await;
        println!("failover time after the pause: {pause:?}");
        let key = write_elsewhere(&mut cluster, paused).await;
        // This sleep sets the duration of the fault: the replica stays paused for three seconds,
        // even if the other replicas recover sooner.
        tokio::time::sleep_until((at + Duration::from_secs(3)).into()).await;
        cluster.replicas.process(paused).resume();
        // The resumed replica still considers itself the leader, but it must not serve stale data.
        let found = cluster
            .until("the old leader to respond", async |cluster| {
                let response = cluster.clients[paused].get(&key, Duration::from_secs(5));
                response.await.ok()
            })
            .await;
        assert!(found.is_some(), "stale read: {key} was already acknowledged");
        cluster.wait_for_leader().await;
        cluster.wait_for_writes(&writer, 100).await;
        let ledger = writer.stop().await;
        cluster.verify(&ledger).await;
    });
}

/// A write to an isolated leader is appended to that leader's log and may still be committed later,
/// so its outcome is unknown. The client must nevertheless get a timely response.
#[test]
fn write_without_quorum_times_out_with_unknown_outcome() {
    block_on(async {
        let mut cluster = TestCluster::start(&[]).await;
        let leader = cluster.wait_for_leader().await;
        let channel = cluster.channel(leader).await;
        for replica in (0..COUNT).filter(|replica| *replica != leader) {
            cluster.replicas.kill(replica);
        }
        let request = PutRequest { key: "alone".into(), ..PutRequest::default() };
        let status = KvClient::new(channel).put(request).await;
        let status = status.expect_err("write should fail without a quorum");
        assert_eq!(status.code(), Code::Unavailable, "{status}");
        assert_eq!(status.message(), "etcdserver: request timed out");
        for replica in (0..COUNT).filter(|replica| *replica != leader) {
            cluster.replicas.start(replica);
        }
        cluster
            .until("writes to resume", async |cluster| {
                let put = cluster.clients[leader].put("together", "x", Duration::from_secs(5));
                matches!(put.await, Outcome::Acknowledged { .. }).then_some(())
            })
            .await;
    });
}

async fn write_elsewhere(cluster: &mut TestCluster, paused: usize) -> String {
    let mut attempt = 0;
    cluster
        .until("a write without the old leader", async |cluster| {
            attempt += 1;
            let key = format!("other/{attempt}");
            let client = &cluster.clients[(paused + 1) % COUNT];
            let outcome = client.put(&key, &value_of(&key), Duration::from_secs(2)).await;
            matches!(outcome, Outcome::Acknowledged { .. }).then_some(key)
        })
        .await
}

/// Writes are blocked during a leadership transfer, so a failed transfer must not be retried.
#[test]
fn transfer_to_dead_member_is_tried_once() {
    block_on(async {
        let mut cluster = TestCluster::start(&["--election-timeout=1000"]).await;
        let leader = cluster.wait_for_leader().await;
        let stopped = (leader + 1) % COUNT;
        let id = cluster.id(stopped).await;
        cluster.replicas.kill(stopped);
        // Each attempt lasts two election timeouts. A busy host can only add to that time, so one
        // fast rejection proves that there is no second attempt.
        let two_attempts = Duration::from_secs(4);
        cluster
            .until("a rejection after one attempt", async |cluster| {
                let started_at = Instant::now();
                let rejected = cluster.clients[leader].move_leader(id).await;
                let rejected = rejected.expect_err("transfer to a dead member should fail");
                assert!(rejected.message().contains("took too long"), "{rejected}");
                (started_at.elapsed() < two_attempts).then_some(())
            })
            .await;
        let writer = cluster.write(LANES);
        cluster.wait_for_writes(&writer, 20).await;
    });
}
