//! Runs the same lease, lock and election scenarios against a real etcd and our server. All
//! responses must be equal.
//!
//! `LITTLE_RAFT_ETCD` is the path of etcd's binary, as in `differential.rs`.

use std::time::{Duration, Instant};

use littleraft_api::election::election_client::ElectionClient;
use littleraft_api::election::{CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest};
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest,
};
use littleraft_api::lock::lock_client::LockClient;
use littleraft_api::lock::{LockRequest, UnlockRequest};
use littleraft_test_support::{eventually_async, until};
use tokio::time::timeout;
use tonic::Response;
use tonic::transport::Channel;

use crate::common::timeouts::block_on;
use crate::common::{Server, TIMEOUT};
use crate::ctl::{after, retry};
use crate::transcript::{Transcript, compare};

fn put(key: &'static str, lease: i64) -> PutRequest {
    PutRequest { key: key.into(), value: "value".into(), lease, ..PutRequest::default() }
}

fn all() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

async fn leases(channel: Channel) -> Vec<String> {
    let mut lease = LeaseClient::new(channel.clone());
    let mut kv = KvClient::new(channel);
    let mut transcript = Transcript::default();
    for (id, ttl) in [(7, 60), (7, 60), (8, 9_000_000_001), (-9, 100)] {
        let granted = lease.lease_grant(LeaseGrantRequest { id, ttl }).await;
        transcript.record("grant", granted);
    }
    for request in [put("b", 7), put("a", 7), put("c", 99), put("d", 7)] {
        transcript.record("put", kv.put(request).await);
    }
    // A put either detaches the key from its lease or, with `ignore_lease`, leaves the key
    // attached.
    transcript.record("release", kv.put(put("d", 0)).await);
    let ignoring_lease = PutRequest { ignore_lease: true, ..put("b", 0) };
    transcript.record("keep", kv.put(ignoring_lease).await);
    for (id, keys) in [(7, true), (-9, true), (7, false), (5, true)] {
        let remaining = lease.lease_time_to_live(LeaseTimeToLiveRequest { id, keys });
        let mut remaining = remaining.await.expect("request should succeed");
        let response = remaining.get_mut();
        // etcd returns the keys in arbitrary order.
        response.keys.sort_unstable();
        // Some time has passed since the grant.
        if (response.granted_ttl - 30..=response.granted_ttl).contains(&response.ttl) {
            response.ttl = response.granted_ttl;
        }
        transcript.record("time to live", Ok(remaining));
    }
    let requests = [7, 5].map(|id| LeaseKeepAliveRequest { id });
    let renewals = lease.lease_keep_alive(tokio_stream::iter(requests)).await;
    let mut renewals = renewals.expect("request should succeed").into_inner();
    for _ in requests {
        let response = renewals.message().await.map(Response::new);
        transcript.record("keep alive", response);
    }
    transcript.record("list", lease.lease_leases(LeaseLeasesRequest {}).await);
    for id in [7, 7, 0] {
        let revoked = lease.lease_revoke(LeaseRevokeRequest { id }).await;
        transcript.record("revoke", revoked);
    }
    transcript.record("after a revocation", kv.range(all()).await);

    let short = LeaseGrantRequest { id: 3, ttl: 5 };
    transcript.record("grant", lease.lease_grant(short).await);
    transcript.record("put", kv.put(put("short", 3)).await);
    let exists = async |kv: &mut KvClient<Channel>| {
        let keys = kv.range(all()).await.expect("request should succeed").into_inner();
        keys.kvs.iter().any(|kv| kv.key == "short")
    };
    let expired =
        eventually_async(async || (!exists(&mut kv).await).then_some(()).ok_or("the key exists"));
    timeout(TIMEOUT, expired).await.expect("lease should expire");
    transcript.record("after its end", kv.range(all()).await);
    transcript.responses
}

async fn locks(channel: Channel) -> Vec<String> {
    let mut lease = LeaseClient::new(channel.clone());
    let mut kv = KvClient::new(channel.clone());
    let mut lock = LockClient::new(channel);
    let mut transcript = Transcript { without_codes: true, ..Transcript::default() };
    for id in [1, 2, 3] {
        let granted = lease.lease_grant(LeaseGrantRequest { id, ttl: 60 }).await;
        transcript.record("grant", granted);
    }
    let request = |lease| LockRequest { name: "door".into(), lease };
    transcript.record("lock", lock.lock(request(1)).await);
    transcript.record("lock again", lock.lock(request(1)).await);
    transcript.record("without a lease", lock.lock(request(77)).await);

    // The second client waits for the first client to release the lock. Once the second client's
    // lock key exists, that client is known to be in the queue.
    let mut second = tokio::spawn({
        let mut lock = lock.clone();
        async move { lock.lock(request(2)).await }
    });
    wait_for_keys(&mut kv, 2).await;
    assert!(timeout(Duration::from_millis(100), &mut second).await.is_err());
    // The third client cancels its request, which deletes its lock key.
    let mut third = tokio::spawn({
        let mut lock = lock.clone();
        async move { lock.lock(request(3)).await }
    });
    wait_for_keys(&mut kv, 3).await;
    assert!(timeout(Duration::from_millis(100), &mut third).await.is_err());
    third.abort();
    wait_for_keys(&mut kv, 2).await;

    let key = |lease: &str| UnlockRequest { key: format!("door/{lease}").into() };
    transcript.record("unlock", lock.unlock(key("1")).await);
    transcript.record("the second", second.await.expect("task should not panic"));
    transcript.record("unlock", lock.unlock(key("2")).await);
    transcript.record("unlock again", lock.unlock(key("2")).await);
    let empty = UnlockRequest::default();
    transcript.record("unlock nothing", lock.unlock(empty).await);
    transcript.record("at the end", kv.range(all()).await);
    transcript.responses
}

async fn wait_for_keys(kv: &mut KvClient<Channel>, count: i64) {
    let wait = eventually_async(async || {
        let range = kv.range(all()).await.expect("request should succeed");
        let found = range.into_inner().count;
        (found == count).then_some(()).ok_or(found)
    });
    // A longer wait could succeed because a lease expires.
    let waited = timeout(TIMEOUT, wait).await;
    waited.unwrap_or_else(|_| panic!("timed out waiting for {count} keys"));
}

async fn elections(channel: Channel) -> Vec<String> {
    let mut lease = LeaseClient::new(channel.clone());
    let mut kv = KvClient::new(channel.clone());
    let mut election = ElectionClient::new(channel);
    let mut transcript = Transcript { without_codes: true, ..Transcript::default() };
    for id in [1, 2] {
        let granted = lease.lease_grant(LeaseGrantRequest { id, ttl: 60 }).await;
        transcript.record("grant", granted);
    }
    let name = || LeaderRequest { name: "crown".into() };
    transcript.record("nobody", election.leader(name()).await);
    // etcd does not respond until the election has a leader.
    let observed = tokio::spawn({
        let mut election = election.clone();
        async move { election.observe(name()).await }
    });
    let campaign = |lease, value: &'static str| CampaignRequest {
        name: "crown".into(),
        lease,
        value: value.into(),
    };
    let first = election.campaign(campaign(1, "ann")).await;
    let first = first.expect("first campaign should win").into_inner();
    transcript.record("elected", Ok(Response::new(first.clone())));
    transcript.record("leader", election.leader(name()).await);
    let observed = observed.await.expect("task should not panic");
    let mut observed = observed.expect("request should succeed").into_inner();
    let observation = observed.message().await.map(Response::new);
    transcript.record("observed", observation);

    let second = tokio::spawn({
        let mut election = election.clone();
        async move { election.campaign(campaign(2, "bob")).await }
    });
    wait_for_keys(&mut kv, 2).await;
    let proclaim =
        |value: &'static str| ProclaimRequest { leader: first.leader.clone(), value: value.into() };
    transcript.record("proclaim", election.proclaim(proclaim("anna")).await);
    let observation = observed.message().await.map(Response::new);
    transcript.record("observed", observation);
    transcript.record("again", election.campaign(campaign(1, "annika")).await);
    let observation = observed.message().await.map(Response::new);
    transcript.record("observed", observation);
    let resign = || ResignRequest { leader: first.leader.clone() };
    transcript.record("resign", election.resign(resign()).await);
    transcript.record("the second", second.await.expect("task should not panic"));
    let observation = observed.message().await.map(Response::new);
    transcript.record("observed", observation);
    transcript.record("resign again", election.resign(resign()).await);
    transcript.record("too late", election.proclaim(proclaim("anne")).await);
    let empty = ResignRequest { leader: None };
    transcript.record("resign without a leader key", election.resign(empty).await);
    let empty = ProclaimRequest::default();
    transcript.record("proclaim without a leader key", election.proclaim(empty).await);
    transcript.record("at the end", kv.range(all()).await);
    transcript.responses
}

#[test]
fn lease_responses_match_etcd() {
    compare(leases);
}

#[test]
fn lock_responses_match_etcd() {
    compare(locks);
}

#[test]
fn election_responses_match_etcd() {
    compare(elections);
}

/// Runs a scenario against our server alone, so that it needs no etcd. Checks that the responses
/// contain the `expected` pairs of a step and a text, in order.
fn assert_responses(scenario: impl AsyncFn(Channel) -> Vec<String>, expected: &[(&str, &str)]) {
    let server = Server::single();
    let responses = block_on(async { scenario(server.channel().await).await });
    let mut rest = responses.iter();
    for (step, text) in expected {
        let found = rest.any(|response| response.starts_with(step) && response.contains(text));
        assert!(found, "{step}, {text}: {responses:#?}");
    }
}

#[test]
fn lock_passes_to_the_next_waiter() {
    let steps = [("lock", "door/1"), ("the second", "door/2"), ("at the end", "kvs: []")];
    assert_responses(locks, &steps);
}

#[test]
fn observer_receives_each_leader() {
    let steps = [("observed", "ann"), ("the second", "crown/2"), ("observed", "bob")];
    assert_responses(elections, &steps);
}

#[test]
fn checkpoint_survives_a_restart_until_the_lease_is_renewed() {
    let flags = ["--feature-gates=LeaseCheckpoint=true", "--lease-checkpoint-interval=3"];
    let mut server = Server::single_with(&flags);
    let url = server.client_url.clone();
    let granted = retry(&url, &["lease", "grant", "600"]);
    let id = &after(&granted, "lease ")[..16];
    let remaining = || -> u64 {
        let text = retry(&url, &["lease", "timetolive", id]);
        after(&text, "remaining(").split('s').next().unwrap().parse().unwrap()
    };
    until("several checkpoints", || remaining() < 585);
    server.kill();
    server.restart();
    // The last checkpoint may be several seconds old.
    assert!(remaining() <= 595);
    let renewed_at = Instant::now();
    retry(&url, &["lease", "keep-alive", "--once", id]);
    server.kill();
    server.restart();
    assert!(remaining() + renewed_at.elapsed().as_secs() > 595);
    assert!(!server.logged().contains("has no effect"));
}
