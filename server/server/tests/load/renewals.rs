//! Clients that keep many leases alive, on a member that doesn't lead.

use little_raft_api::etcdserverpb::lease_client::LeaseClient;
use little_raft_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest,
};
use little_raft_cli::demo::replicas::COUNT;
use tonic::codegen::tokio_stream;
use tonic::transport::Channel;

use crate::three::Three;
use crate::turns::block_on;

const LEASES: i64 = 3000;
const TTL: i64 = 3600;

/// Keeps all leases alive once, on one stream.
async fn keep_alive(lease: &mut LeaseClient<Channel>) {
    let requests = (1..=LEASES).map(|id| LeaseKeepAliveRequest { id });
    let alive = lease.lease_keep_alive(tokio_stream::iter(requests)).await;
    let mut alive = alive.expect("it is answered").into_inner();
    for id in 1..=LEASES {
        let answer = alive.message().await.expect("there is a leader");
        let answer = answer.expect("each request has an answer");
        assert_eq!((answer.id, answer.ttl), (id, TTL));
    }
}

/// Pitfall 76: each renewal was an entry that a majority flushed. So many leases on one client ended, and idle ones wrote for ever.
#[test]
fn p76_leases_that_are_kept_alive_write_nothing() {
    block_on(async {
        let mut three = Three::start(&[]).await;
        let leader = three.all_follow().await;
        let follower = (leader + 1) % COUNT;
        let mut lease = LeaseClient::new(three.channel(follower).await);
        let mut granting = tokio::task::JoinSet::new();
        for id in 1..=LEASES {
            let mut lease = lease.clone();
            granting
                .spawn(async move { lease.lease_grant(LeaseGrantRequest { id, ttl: TTL }).await });
        }
        for granted in granting.join_all().await {
            granted.expect("there is a leader");
        }

        let before = three.last_index(leader).await;
        for _ in 0..10 {
            keep_alive(&mut lease).await;
        }
        let written = three.last_index(leader).await - before;
        assert!(written < 100, "{written} entries for {LEASES} leases");

        // The next leader has heard of no renewal, and gives them their full time.
        three.replicas.kill(leader);
        three
            .until("the next leader to answer", async |_| {
                let look = LeaseTimeToLiveRequest { id: 1, keys: false };
                let time = lease.clone().lease_time_to_live(look).await.ok()?;
                (time.into_inner().ttl > TTL - 60).then_some(())
            })
            .await;
        keep_alive(&mut lease).await;
    });
}
