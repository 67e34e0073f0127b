//! Invalid requests to all services must get the same responses as from etcd and change nothing.
//! `differential.rs` and `watch.rs` cover more cases for keys and watches.

use std::time::Duration;

use littleraft_api::authpb::Permission;
use littleraft_api::election::election_client::ElectionClient;
use littleraft_api::election::{CampaignRequest, LeaderKey, ProclaimRequest};
use littleraft_api::etcdserverpb::auth_client::AuthClient;
use littleraft_api::etcdserverpb::cluster_client::ClusterClient;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::*;
use littleraft_api::lock::lock_client::LockClient;
use littleraft_api::lock::{LockRequest, UnlockRequest};
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::common::Server;
use crate::common::timeouts::block_on;
use crate::transcript::{CHEAP_PASSWORDS, Transcript, compare};

fn put(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), ..PutRequest::default() }
}

fn range(key: &'static str, end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: end.into(), ..RangeRequest::default() }
}

/// Sends all invalid requests to a store at revision 4 that is compacted at revision 3.
async fn scenario(channel: Channel) -> Vec<String> {
    let mut transcript = Transcript::default();
    let mut kv = KvClient::new(channel.clone());
    for key in ["a", "a", "b"] {
        transcript.record("put", kv.put(put(key)).await);
    }
    for revision in [3, 3, 2, 0, -1, 99] {
        let compaction = CompactionRequest { revision, physical: true };
        transcript.record("compact", kv.compact(compaction).await);
    }
    ranges(&mut kv, &mut transcript).await;
    leases(channel.clone(), &mut transcript).await;
    queues(channel.clone(), &mut transcript).await;
    members(channel.clone(), &mut transcript).await;
    users(channel, &mut transcript).await;
    // Nothing has changed.
    transcript.record("all", kv.range(range("\0", "\0")).await);
    transcript.responses
}

async fn ranges(kv: &mut KvClient<Channel>, transcript: &mut Transcript) {
    for (key, end) in [("", ""), ("", "\0"), ("", "z"), ("b", "a"), ("a", "a")] {
        transcript.record("range", kv.range(range(key, end)).await);
        let delete = DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: true };
        transcript.record("delete", kv.delete_range(delete).await);
    }
    for revision in [1, 2, -1, 99] {
        let read = RangeRequest { revision, ..range("a", "") };
        transcript.record("range", kv.range(read).await);
    }
    let negative = RangeRequest { limit: -1, ..range("a", "c") };
    transcript.record("range", kv.range(negative).await);
}

async fn leases(channel: Channel, transcript: &mut Transcript) {
    let mut lease = LeaseClient::new(channel.clone());
    let mut kv = KvClient::new(channel);
    for id in [0, 5, -5] {
        transcript.record("revoke", lease.lease_revoke(LeaseRevokeRequest { id }).await);
        let time_to_live = LeaseTimeToLiveRequest { id, keys: true };
        transcript.record("time to live", lease.lease_time_to_live(time_to_live).await);
    }
    for lease in [5, -5] {
        transcript.record("put", kv.put(PutRequest { lease, ..put("c") }).await);
    }
}

/// Sends lock and election requests that have no name, or that refer to nonexistent leases and
/// keys.
async fn queues(channel: Channel, transcript: &mut Transcript) {
    transcript.without_codes = true;
    let mut lock = LockClient::new(channel.clone());
    let locked = lock.lock(LockRequest { name: "lock".into(), lease: 5 });
    transcript.record("lock", locked.await);
    for key in ["", "nothing"] {
        transcript.record("unlock", lock.unlock(UnlockRequest { key: key.into() }).await);
    }
    let mut election = ElectionClient::new(channel);
    let campaign = CampaignRequest { name: "e".into(), lease: 5, value: "x".into() };
    transcript.record("campaign", election.campaign(campaign).await);
    for leader in [None, Some(LeaderKey::default())] {
        let proclaim = ProclaimRequest { leader, value: "x".into() };
        transcript.record("proclaim", election.proclaim(proclaim).await);
    }
    transcript.without_codes = false;
}

/// etcd responds to a membership change before its Raft module has marked the change as applied,
/// and silently drops a second change that arrives in the meantime. Each change is therefore
/// followed by a linearizable read, which waits until the change has been applied.
async fn members(channel: Channel, transcript: &mut Transcript) {
    let mut kv = KvClient::new(channel.clone());
    let mut cluster = ClusterClient::new(channel.clone());
    for urls in [&[][..], &["nonsense"], &["http://"], &["ftp://h:1"]] {
        let peer_ur_ls: Vec<String> = urls.iter().map(|url| (*url).into()).collect();
        let add = MemberAddRequest { peer_ur_ls: peer_ur_ls.clone(), is_learner: false };
        transcript.record("add a member", cluster.member_add(add).await);
        transcript.record("read", kv.range(range("a", "")).await);
        let update = MemberUpdateRequest { id: 5, peer_ur_ls };
        transcript.record("update a member", cluster.member_update(update).await);
        transcript.record("read", kv.range(range("a", "")).await);
    }
    transcript
        .record("remove a member", cluster.member_remove(MemberRemoveRequest { id: 5 }).await);
    transcript.record("read", kv.range(range("a", "")).await);
    transcript
        .record("promote a member", cluster.member_promote(MemberPromoteRequest { id: 5 }).await);
    let mut maintenance = MaintenanceClient::new(channel);
    for target_id in [0, 5] {
        let moved = maintenance.move_leader(MoveLeaderRequest { target_id });
        transcript.record("move the leader", moved.await);
    }
    for revision in [1, 99] {
        transcript.record("hash", maintenance.hash_kv(HashKvRequest { revision }).await);
    }
}

async fn users(channel: Channel, transcript: &mut Transcript) {
    let mut auth = AuthClient::new(channel);
    let name = String::from("nobody");
    let get = AuthUserGetRequest { name: name.clone() };
    transcript.record("get a user", auth.user_get(get).await);
    let delete = AuthUserDeleteRequest { name: name.clone() };
    transcript.record("delete a user", auth.user_delete(delete).await);
    let get = AuthRoleGetRequest { role: name.clone() };
    transcript.record("get a role", auth.role_get(get).await);
    let delete = AuthRoleDeleteRequest { role: name.clone() };
    transcript.record("delete a role", auth.role_delete(delete).await);
    let login = AuthenticateRequest { name, password: String::new() };
    transcript.record("login", auth.authenticate(login).await);
}

#[test]
fn invalid_request_responses_match_etcd() {
    compare(scenario);
}

/// etcd 3.5.1 panics on these requests.
#[test]
fn unknown_sort_order_is_rejected() {
    let server = Server::single();
    block_on(async {
        let mut kv = server.kv().await;
        for (sort_order, sort_target) in [(7, 0), (0, 7), (-1, 0)] {
            let read = RangeRequest { sort_order, sort_target, ..range("a", "c") };
            let rejected =
                kv.range(read).await.expect_err("invalid sort option should be rejected");
            assert_eq!(rejected.message(), "etcdserver: invalid sort option");
        }
    });
}

/// etcd 3.5.1 accepts these permissions, but newer versions do not.
#[test]
fn permission_on_empty_range_is_rejected() {
    let server = Server::single();
    block_on(async {
        let mut auth = AuthClient::new(server.channel().await);
        let role = AuthRoleAddRequest { name: "r".into() };
        auth.role_add(role).await.expect("name should be unused");
        for (key, end, is_valid) in [
            ("a", "", true),
            ("a", "b", true),
            ("a", "\0", true),
            ("\0", "\0", true),
            ("a", "a", false),
            ("b", "a", false),
            ("", "", false),
            ("", "\0", false),
        ] {
            let perm =
                Permission { key: key.into(), range_end: end.into(), ..Permission::default() };
            let grant = AuthRoleGrantPermissionRequest { name: "r".into(), perm: Some(perm) };
            let granted = auth.role_grant_permission(grant).await;
            assert_eq!(granted.is_ok(), is_valid, "{key:?} to {end:?}: {granted:?}");
        }
    });
}

#[test]
fn expired_token_is_rejected() {
    let server = Server::single_with(&[&CHEAP_PASSWORDS[..], &["--auth-token-ttl=1"]].concat());
    block_on(async {
        let channel = server.channel().await;
        let mut auth = AuthClient::new(channel.clone());
        let mut kv = KvClient::new(channel);
        let root =
            AuthUserAddRequest { name: "root".into(), password: "r".into(), ..Default::default() };
        auth.user_add(root).await.expect("name should be unused");
        let grant = AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        auth.user_grant_role(grant).await.expect("role should be granted");
        auth.auth_enable(AuthEnableRequest {}).await.expect("authentication should be enabled");
        let login = AuthenticateRequest { name: "root".into(), password: "r".into() };
        let token = auth
            .authenticate(login)
            .await
            .expect("authentication should succeed")
            .into_inner()
            .token;
        tokio::time::sleep(Duration::from_secs(2)).await;
        let mut read = Request::new(range("a", ""));
        let token = token.parse().expect("value should be valid metadata");
        read.metadata_mut().insert("token", token);
        let rejected = kv.range(read).await.expect_err("token should have expired");
        assert_eq!(rejected.code(), Code::Unauthenticated);
        assert_eq!(rejected.message(), "etcdserver: invalid auth token");
    });
}
