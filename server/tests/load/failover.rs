//! Requests sent to followers must survive a leader failure. The `failover_requests` benchmark
//! covers more faults and measures latency.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};

use littleraft_api::etcdserverpb::PutRequest;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::transport::Channel;

use crate::cluster::TestCluster;
use crate::cluster::replicas::COUNT;
use crate::concurrency::block_on;

const KILLS: usize = 3;
const CLIENTS: usize = 16;

/// The state that the clients of one round share with the test.
#[derive(Default)]
struct Round {
    acknowledged: AtomicI64,
    is_killed: AtomicBool,
}

#[test]
fn puts_survive_leader_failover_and_apply_exactly_once() {
    block_on(async {
        let mut cluster = TestCluster::start(&[]).await;
        for kill in 0..KILLS {
            let leader = cluster.wait_for_leader().await;
            let prefix = format!("{kill}/");
            let puts = write_while_killed(&mut cluster, leader, &prefix).await;
            let survivor = &cluster.clients[(leader + 1) % COUNT];
            let (_, keys) = survivor
                .get_all(&prefix, None)
                .await
                .expect("read should succeed with two members");
            let versions: Vec<_> = keys.iter().map(|kv| (&kv.key[..], kv.version)).collect();
            let puts: Vec<_> = puts.iter().map(|(key, n)| (key.as_bytes(), *n)).collect();
            assert_eq!(versions, puts);
            cluster.replicas.start(leader);
        }
    });
}

/// Kills the leader while clients write through the followers. Returns a sorted list of the keys,
/// each with its number of acknowledged puts.
async fn write_while_killed(
    cluster: &mut TestCluster,
    leader: usize,
    prefix: &str,
) -> Vec<(String, i64)> {
    let round = Arc::new(Round::default());
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let channel = cluster.clients[(leader + 1 + number % 2) % COUNT].channel();
        let key = format!("{prefix}{number}");
        clients.spawn(write(channel, key, Arc::clone(&round)));
    }
    let is_busy = || round.acknowledged.load(Relaxed) >= 4 * CLIENTS as i64;
    cluster.until("the first puts", async |_| is_busy().then_some(())).await;
    cluster.replicas.kill(leader);
    round.is_killed.store(true, Relaxed);
    let results: Result<Vec<_>, _> = clients.join_all().await.into_iter().collect();
    let mut puts = results.expect("no request should fail");
    puts.sort();
    puts
}

/// Puts a key repeatedly, without pauses or retries. The last put starts after the leader has been
/// killed.
async fn write(channel: Channel, key: String, round: Arc<Round>) -> Result<(String, i64), Status> {
    let mut kv = KvClient::new(channel);
    let mut puts = 0;
    loop {
        let is_last = round.is_killed.load(Relaxed);
        let put = PutRequest { key: key.clone().into(), ..PutRequest::default() };
        kv.put(put).await?;
        puts += 1;
        round.acknowledged.fetch_add(1, Relaxed);
        if is_last {
            return Ok((key, puts));
        }
    }
}
