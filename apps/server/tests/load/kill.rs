//! Tests that kill and pause replicas under load. No acknowledged write may be lost, and no write
//! may be applied twice.

use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::PutRequest;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_launcher::client::Outcome;
use tonic::Code;

use crate::concurrency::block_on;
use crate::three::ledger::value_of;
use crate::three::replicas::COUNT;
use crate::three::{OFTEN_KILLED, TestCluster};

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
        let mut three = TestCluster::start(&OFTEN_KILLED).await;
        let writer = three.write(LANES);
        let mut failovers = Vec::new();
        for cycle in 0..CYCLES {
            three.more(&writer, 40).await;
            let leader = three.all_follow().await;
            let victims = victims(cycle, leader);
            let killed = Instant::now();
            if victims.len() == COUNT {
                three.replicas.kill_all();
            } else {
                three.replicas.kill(victims[0]);
                let pause = three.acknowledged_since(&writer, killed).await;
                if victims[0] == leader {
                    failovers.push(pause);
                }
            }
            for &victim in &victims {
                three.replicas.start(victim);
            }
        }
        three.more(&writer, 40).await;
        three.all_follow().await;
        let ledger = writer.stop().await;
        three.prove(&ledger).await;
        failovers.sort_unstable();
        println!("failover times: {failovers:?}");
    });
}

#[test]
fn paused_leader_is_replaced_and_becomes_follower() {
    block_on(async {
        let mut three = TestCluster::start(&[]).await;
        let writer = three.write(LANES);
        three.more(&writer, 100).await;
        let paused = three.all_follow().await;
        let at = Instant::now();
        three.replicas.process(paused).pause();
        let pause = three.acknowledged_since(&writer, at).await;
        println!("failover time after the pause: {pause:?}");
        let key = write_elsewhere(&mut three, paused).await;
        // This sleep sets the duration of the fault: the replica stays paused for three seconds,
        // even if the other replicas recover sooner.
        tokio::time::sleep_until((at + Duration::from_secs(3)).into()).await;
        three.replicas.process(paused).resume();
        // The resumed replica still considers itself the leader, but it must not serve stale data.
        let found = three
            .until("the old leader to respond", async |three| {
                let answer = three.clients[paused].get(&key, Duration::from_secs(5));
                answer.await.ok()
            })
            .await;
        assert!(
            found.is_some(),
            "stale read: {key} was already acknowledged"
        );
        three.all_follow().await;
        three.more(&writer, 100).await;
        let ledger = writer.stop().await;
        three.prove(&ledger).await;
    });
}

/// A write to an isolated leader is appended to that leader's log and may still be committed later,
/// so its outcome is unknown. The client must nevertheless get a timely response.
#[test]
fn write_without_quorum_times_out_with_unknown_outcome() {
    block_on(async {
        let mut three = TestCluster::start(&[]).await;
        let leader = three.all_follow().await;
        let channel = three.channel(leader).await;
        for which in (0..COUNT).filter(|which| *which != leader) {
            three.replicas.kill(which);
        }
        let request = PutRequest {
            key: "alone".into(),
            ..PutRequest::default()
        };
        let status = KvClient::new(channel).put(request).await;
        let status = status.expect_err("write should fail without a quorum");
        assert_eq!(status.code(), Code::Unavailable, "{status}");
        assert_eq!(status.message(), "etcdserver: request timed out");
        for which in (0..COUNT).filter(|which| *which != leader) {
            three.replicas.start(which);
        }
        three
            .until("writes to resume", async |three| {
                let put = three.clients[leader].put("together", "x", Duration::from_secs(5));
                matches!(put.await, Outcome::Acknowledged { .. }).then_some(())
            })
            .await;
    });
}

async fn write_elsewhere(three: &mut TestCluster, paused: usize) -> String {
    let mut attempt = 0;
    three
        .until("a write without the old leader", async |three| {
            attempt += 1;
            let key = format!("other/{attempt}");
            let client = &three.clients[(paused + 1) % COUNT];
            let outcome = client
                .put(&key, &value_of(&key), Duration::from_secs(2))
                .await;
            matches!(outcome, Outcome::Acknowledged { .. }).then_some(key)
        })
        .await
}

/// Writes are blocked during a leadership transfer, so a failed transfer must not be retried.
#[test]
fn transfer_to_dead_member_is_tried_once() {
    block_on(async {
        let mut three = TestCluster::start(&["--election-timeout=1000"]).await;
        let leader = three.all_follow().await;
        let dead = (leader + 1) % COUNT;
        let id = three.id(dead).await;
        three.replicas.kill(dead);
        // Each attempt lasts two election timeouts. A busy host can only add to that time, so one
        // fast rejection proves that there is no second attempt.
        let two_attempts = Duration::from_secs(4);
        three
            .until("a rejection after one attempt", async |three| {
                let started_at = Instant::now();
                let rejected = three.clients[leader].move_leader(id).await;
                let rejected = rejected.expect_err("transfer to a dead member should fail");
                assert!(rejected.message().contains("took too long"), "{rejected}");
                (started_at.elapsed() < two_attempts).then_some(())
            })
            .await;
        let writer = three.write(LANES);
        three.more(&writer, 20).await;
    });
}
