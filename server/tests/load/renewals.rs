//! Renewal of many leases through a follower.

use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest,
};
use tonic::transport::Channel;

use crate::cluster::TestCluster;
use crate::cluster::replicas::COUNT;
use crate::concurrency::block_on;

const LEASES: i64 = 3000;
const TTL: i64 = 3600;

/// Renews every lease once, on a single stream.
async fn keep_alive(lease: &mut LeaseClient<Channel>) {
    let requests = (1..=LEASES).map(|id| LeaseKeepAliveRequest { id });
    let renewals = lease.lease_keep_alive(tokio_stream::iter(requests)).await;
    let mut renewals = renewals.expect("request should succeed").into_inner();
    for id in 1..=LEASES {
        let response = renewals.message().await.expect("renewal should succeed");
        let response = response.expect("each request should get a response");
        assert_eq!((response.id, response.ttl), (id, TTL));
    }
}

/// Lease renewals must not be written to the log. If they were, a client with many leases could not
/// renew them in time, and an idle cluster would write to disk continuously.
#[test]
fn lease_renewals_write_no_log_entries() {
    block_on(async {
        let mut cluster = TestCluster::start(&[]).await;
        let leader = cluster.wait_for_leader().await;
        let follower = (leader + 1) % COUNT;
        let mut lease = LeaseClient::new(cluster.channel(follower).await);
        let mut granting = tokio::task::JoinSet::new();
        for id in 1..=LEASES {
            let mut lease = lease.clone();
            granting
                .spawn(async move { lease.lease_grant(LeaseGrantRequest { id, ttl: TTL }).await });
        }
        for granted in granting.join_all().await {
            granted.expect("grant should succeed");
        }

        let before = cluster.last_index(leader).await;
        for _ in 0..10 {
            keep_alive(&mut lease).await;
        }
        let written = cluster.last_index(leader).await - before;
        assert!(written < 100, "{written} entries for {LEASES} leases");

        // The new leader has not received any renewals, so it resets the leases to their full TTL.
        cluster.replicas.kill(leader);
        cluster
            .until("the new leader to respond", async |_| {
                let time_to_live = LeaseTimeToLiveRequest { id: 1, keys: false };
                let time = lease.clone().lease_time_to_live(time_to_live).await.ok()?;
                (time.into_inner().ttl > TTL - 60).then_some(())
            })
            .await;
        keep_alive(&mut lease).await;
    });
}
