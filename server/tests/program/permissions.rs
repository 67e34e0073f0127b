//! Calls every gRPC method without authentication, as a user with access to one key, and as root.
//! Little Raft must reject the same requests as a real etcd, for the same reasons.
//!
//! `LITTLE_RAFT_ETCD` is the path of etcd's binary, as in `differential.rs`.

use std::collections::BTreeSet;
use std::fs;

use bytes::{Buf, BufMut, Bytes};
use littleraft_api::authpb::Permission;
use littleraft_api::authpb::permission::Type;
use littleraft_api::election::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use littleraft_api::etcdserverpb::alarm_request::AlarmAction;
use littleraft_api::etcdserverpb::auth_client::AuthClient;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::request_op::Request as Op;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::*;
use littleraft_api::health::HealthCheckRequest;
use littleraft_api::lock::{LockRequest, UnlockRequest};
use prost::Message;
use tokio_stream::{StreamExt, iter, pending};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::transcript::compare;

/// A key that the user `ann` can read and write, and a key that only root can access.
const ANN_KEY: &str = "ann's";
const ROOT_KEY: &str = "root's";
/// The leases of these keys.
const ANN_LEASE: i64 = 1;
const ROOT_LEASE: i64 = 2;

/// A codec that passes raw bytes through, for use with any method.
#[derive(Default)]
struct AnyMessage;

impl Codec for AnyMessage {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;
    fn encoder(&mut self) -> Self {
        Self
    }
    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for AnyMessage {
    type Item = Bytes;
    type Error = Status;
    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(message);
        Ok(())
    }
}

impl Decoder for AnyMessage {
    type Item = Bytes;
    type Error = Status;
    fn decode(&mut self, input: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(input.copy_to_bytes(input.remaining())))
    }
}

/// A method with a request for it.
struct MethodCall {
    service: &'static str,
    method: &'static str,
    request: Bytes,
}

fn call(service: &'static str, method: &'static str, request: impl Message) -> MethodCall {
    MethodCall { service, method, request: request.encode_to_vec().into() }
}

impl MethodCall {
    /// Returns the name as in `server/docs/etcd-compatibility.md`.
    fn name(&self) -> String {
        let service = self.service.rsplit('.').next().unwrap_or_default();
        format!("{service}.{}", self.method)
    }

    /// Calls the method and returns the reason if it is rejected.
    async fn rejection(&self, channel: &Channel, token: Option<&str>) -> Result<(), String> {
        match (self.name().as_str(), self.first_response(channel, token).await) {
            // etcd closes this stream without giving a reason.
            ("Election.Observe", Err(_) | Ok(None)) => Err("no response".into()),
            ("Watch.Watch", Ok(Some(response))) => {
                let created = WatchResponse::decode(response).expect("response should decode");
                let reason = created.cancel_reason.rsplit(" desc = ").next();
                if created.canceled { Err(reason.unwrap_or_default().into()) } else { Ok(()) }
            }
            // Compare only the error message, because etcd reports a rejected watch in a response
            // on the stream, and does not set status codes for lock and election errors.
            ("Watch.Watch", Err(status)) => Err(status.message().into()),
            (_, Err(status)) if self.service.starts_with("v3") => Err(status.message().into()),
            (_, Err(status)) => Err(format!("{:?}: {}", status.code(), status.message())),
            (_, Ok(_)) => Ok(()),
        }
    }

    async fn first_response(
        &self,
        channel: &Channel,
        token: Option<&str>,
    ) -> Result<Option<Bytes>, Status> {
        // Keep the request stream open only for these two methods. The other methods do not respond
        // until the request stream ends.
        let continues = ["Watch.Watch", "Lease.LeaseKeepAlive"].contains(&&*self.name());
        let rest = pending().take(if continues { usize::MAX } else { 0 });
        let mut request = Request::new(iter([self.request.clone()]).chain(rest));
        if let Some(token) = token {
            let key = if token.starts_with("Bearer ") { "authorization" } else { "token" };
            let token = token.parse().expect("value should be valid metadata");
            request.metadata_mut().insert(key, token);
        }
        let mut client = Grpc::new(channel.clone());
        client.ready().await.expect("channel should be ready");
        let path = format!("/{}/{}", self.service, self.method);
        let path = path.parse().expect("path should be valid");
        let responses = client.streaming(request, path, AnyMessage).await?;
        responses.into_inner().message().await
    }
}

fn range(key: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), ..RangeRequest::default() }
}

fn put(key: &'static str, lease: i64) -> PutRequest {
    PutRequest { key: key.into(), lease, ..PutRequest::default() }
}

fn watch(key: &'static str) -> WatchRequest {
    let create = WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

fn txn(op: Op) -> TxnRequest {
    let request = Some(op);
    TxnRequest { success: vec![RequestOp { request }], ..TxnRequest::default() }
}

fn alarm(action: AlarmAction) -> AlarmRequest {
    AlarmRequest {
        action: action.into(),
        alarm: AlarmType::Nospace.into(),
        ..AlarmRequest::default()
    }
}

fn login(name: &str) -> AuthenticateRequest {
    AuthenticateRequest { name: name.into(), password: "secret".into() }
}

fn user_add(name: &str) -> AuthUserAddRequest {
    AuthUserAddRequest {
        name: name.into(),
        password: "secret".into(),
        ..AuthUserAddRequest::default()
    }
}

fn permission(key: &'static str) -> Permission {
    Permission { perm_type: Type::Readwrite.into(), key: key.into(), range_end: Bytes::new() }
}

fn kv() -> Vec<MethodCall> {
    const KV: &str = "etcdserverpb.KV";
    let delete =
        |key: &'static str| DeleteRangeRequest { key: key.into(), ..DeleteRangeRequest::default() };
    vec![
        call(KV, "Range", range(ANN_KEY)),
        call(KV, "Range", range(ROOT_KEY)),
        call(KV, "RangeStream", range(ANN_KEY)),
        call(KV, "RangeStream", range(ROOT_KEY)),
        call(KV, "Put", put(ANN_KEY, ANN_LEASE)),
        call(KV, "Put", put(ANN_KEY, ROOT_LEASE)),
        call(KV, "Put", put(ROOT_KEY, ROOT_LEASE)),
        call(KV, "DeleteRange", delete("nothing")),
        call(KV, "Txn", txn(Op::RequestRange(range(ANN_KEY)))),
        call(KV, "Txn", txn(Op::RequestPut(put(ROOT_KEY, ROOT_LEASE)))),
        call(KV, "Compact", CompactionRequest::default()),
        call("etcdserverpb.Watch", "Watch", watch(ANN_KEY)),
        call("etcdserverpb.Watch", "Watch", watch(ROOT_KEY)),
    ]
}

fn leases() -> Vec<MethodCall> {
    const LEASE: &str = "etcdserverpb.Lease";
    let keep_alive = |id| LeaseKeepAliveRequest { id };
    let time_to_live = |id, keys| LeaseTimeToLiveRequest { id, keys };
    vec![
        call(LEASE, "LeaseGrant", LeaseGrantRequest { ttl: 60, id: 0 }),
        call(LEASE, "LeaseKeepAlive", keep_alive(ANN_LEASE)),
        call(LEASE, "LeaseKeepAlive", keep_alive(ROOT_LEASE)),
        call(LEASE, "LeaseKeepAlive", keep_alive(3)),
        call(LEASE, "LeaseTimeToLive", time_to_live(ANN_LEASE, true)),
        call(LEASE, "LeaseTimeToLive", time_to_live(ROOT_LEASE, true)),
        call(LEASE, "LeaseTimeToLive", time_to_live(ROOT_LEASE, false)),
        call(LEASE, "LeaseLeases", LeaseLeasesRequest {}),
        call(LEASE, "LeaseRevoke", LeaseRevokeRequest { id: 3 }),
        call(LEASE, "LeaseRevoke", LeaseRevokeRequest { id: ROOT_LEASE }),
    ]
}

fn locks_and_elections() -> Vec<MethodCall> {
    const ELECTION: &str = "v3electionpb.Election";
    let leader =
        Some(LeaderKey { name: ROOT_KEY.into(), key: ROOT_KEY.into(), rev: 1, lease: ANN_LEASE });
    let campaign =
        CampaignRequest { name: "election".into(), lease: ANN_LEASE, value: "value".into() };
    let lock = LockRequest { name: "lock".into(), lease: ANN_LEASE };
    let name = || LeaderRequest { name: "election".into() };
    let proclaim = ProclaimRequest { leader: leader.clone(), value: "value".into() };
    vec![
        call("v3lockpb.Lock", "Lock", lock),
        call("v3lockpb.Lock", "Unlock", UnlockRequest { key: ROOT_KEY.into() }),
        call(ELECTION, "Campaign", campaign),
        call(ELECTION, "Leader", name()),
        call(ELECTION, "Observe", name()),
        call(ELECTION, "Proclaim", proclaim),
        call(ELECTION, "Resign", ResignRequest { leader }),
    ]
}

/// Returns the requests to the Auth service. They change nothing, because they refer to a user and
/// a role named `none`, which do not exist.
fn auth() -> Vec<MethodCall> {
    const AUTH: &str = "etcdserverpb.Auth";
    let none = || "none".to_owned();
    let name = none();
    let user = none();
    let role = none();
    let grant = AuthRoleGrantPermissionRequest { name: none(), perm: Some(permission(ANN_KEY)) };
    let revoke = AuthRoleRevokePermissionRequest {
        role: none(),
        ..AuthRoleRevokePermissionRequest::default()
    };
    let password = AuthUserChangePasswordRequest {
        name: none(),
        password: none(),
        ..AuthUserChangePasswordRequest::default()
    };
    let get_user = |name: &str| AuthUserGetRequest { name: name.into() };
    let get_role = |role: &str| AuthRoleGetRequest { role: role.into() };
    vec![
        call(AUTH, "AuthStatus", AuthStatusRequest {}),
        call(AUTH, "AuthEnable", AuthEnableRequest {}),
        call(AUTH, "Authenticate", login("ann")),
        call(AUTH, "UserAdd", user_add("ann")),
        call(AUTH, "UserGet", get_user("ann")),
        call(AUTH, "UserGet", get_user("root")),
        call(AUTH, "UserList", AuthUserListRequest {}),
        call(AUTH, "UserChangePassword", password),
        call(AUTH, "UserGrantRole", AuthUserGrantRoleRequest { user: none(), role: none() }),
        call(AUTH, "UserRevokeRole", AuthUserRevokeRoleRequest { name: none(), role }),
        call(AUTH, "UserDelete", AuthUserDeleteRequest { name }),
        call(AUTH, "RoleAdd", AuthRoleAddRequest { name: "one key".into() }),
        call(AUTH, "RoleGet", get_role("one key")),
        call(AUTH, "RoleGet", get_role("root")),
        call(AUTH, "RoleList", AuthRoleListRequest {}),
        call(AUTH, "RoleGrantPermission", grant),
        call(AUTH, "RoleRevokePermission", revoke),
        call(AUTH, "RoleDelete", AuthRoleDeleteRequest { role: user }),
    ]
}

fn cluster_and_maintenance() -> Vec<MethodCall> {
    const CLUSTER: &str = "etcdserverpb.Cluster";
    const MAINTENANCE: &str = "etcdserverpb.Maintenance";
    let urls = || vec!["http://127.0.0.1:1".to_owned()];
    // Add a learner, so that the quorum does not depend on a member that never starts.
    let add = MemberAddRequest { peer_ur_ls: urls(), is_learner: true };
    let update = MemberUpdateRequest { id: 1, peer_ur_ls: urls() };
    let list = MemberListRequest { linearizable: true };
    vec![
        call("grpc.health.v1.Health", "Check", HealthCheckRequest::default()),
        call("grpc.health.v1.Health", "Watch", HealthCheckRequest::default()),
        call(CLUSTER, "MemberList", list),
        call(CLUSTER, "MemberUpdate", update),
        call(CLUSTER, "MemberPromote", MemberPromoteRequest { id: 1 }),
        call(CLUSTER, "MemberRemove", MemberRemoveRequest { id: 1 }),
        call(MAINTENANCE, "Status", StatusRequest {}),
        call(MAINTENANCE, "Alarm", alarm(AlarmAction::Get)),
        call(MAINTENANCE, "Alarm", alarm(AlarmAction::Deactivate)),
        call(MAINTENANCE, "Defragment", DefragmentRequest {}),
        call(MAINTENANCE, "Hash", HashRequest {}),
        call(MAINTENANCE, "HashKV", HashKvRequest::default()),
        call(MAINTENANCE, "Snapshot", SnapshotRequest {}),
        call(MAINTENANCE, "MoveLeader", MoveLeaderRequest { target_id: 1 }),
        call(MAINTENANCE, "Downgrade", DowngradeRequest::default()),
        call(CLUSTER, "MemberAdd", add),
    ]
}

/// Returns all requests. The last one disables authentication.
fn calls() -> Vec<MethodCall> {
    let disable = call("etcdserverpb.Auth", "AuthDisable", AuthDisableRequest {});
    let groups = [kv(), leases(), locks_and_elections(), auth()];
    let mut calls: Vec<MethodCall> = groups.into_iter().flatten().collect();
    calls.extend(cluster_and_maintenance());
    calls.push(disable);
    calls
}

/// Adds root and ann, and enables authentication.
async fn prepare(channel: &Channel) -> Result<(), Status> {
    let mut auth = AuthClient::new(channel.clone());
    let mut kv = KvClient::new(channel.clone());
    let mut lease = LeaseClient::new(channel.clone());
    for id in [ANN_LEASE, ROOT_LEASE, 3] {
        lease.lease_grant(LeaseGrantRequest { ttl: 600, id }).await?;
    }
    kv.put(put(ANN_KEY, ANN_LEASE)).await?;
    kv.put(put(ROOT_KEY, ROOT_LEASE)).await?;
    let role = || "one key".to_owned();
    auth.role_add(AuthRoleAddRequest { name: role() }).await?;
    let grant = AuthRoleGrantPermissionRequest { name: role(), perm: Some(permission(ANN_KEY)) };
    auth.role_grant_permission(grant).await?;
    for (name, role) in [("root", "root".to_owned()), ("ann", role())] {
        auth.user_add(user_add(name)).await?;
        let user = name.to_owned();
        auth.user_grant_role(AuthUserGrantRoleRequest { user, role }).await?;
    }
    auth.auth_enable(AuthEnableRequest {}).await?;
    Ok(())
}

async fn token(channel: &Channel, name: &str) -> String {
    let mut auth = AuthClient::new(channel.clone());
    let response = auth.authenticate(login(name)).await;
    response.expect("authentication should succeed").into_inner().token
}

#[test]
fn rejected_requests_match_etcd() {
    compare(async |channel| {
        prepare(&channel).await.expect("setup should succeed");
        let ann = token(&channel, "ann").await;
        let root = token(&channel, "root").await;
        // Also cover the `Authorization` header.
        let root = format!("Bearer {root}");
        let mut transcript = Vec::new();
        for call in calls() {
            for (name, token) in [("nobody", None), ("ann", Some(&*ann)), ("root", Some(&*root))] {
                let rejection = call.rejection(&channel, token).await;
                transcript.push(format!("{} by {name}: {rejection:?}", call.name()));
            }
        }
        transcript
    });
}

#[test]
fn every_method_is_covered() {
    let document = fs::read_to_string("docs/etcd-compatibility.md").expect("path should exist");
    let rows = document.lines().filter_map(|line| line.strip_prefix("| `"));
    let rows = rows.filter_map(|row| row.split_once("` | "));
    let methods = rows.filter(|(name, description)| {
        let is_method = name.contains('.') && !name.starts_with('-');
        is_method && !description.starts_with("extension")
    });
    let called: BTreeSet<String> = calls().iter().map(MethodCall::name).collect();
    let methods: BTreeSet<String> = methods.map(|(name, _)| name.to_owned()).collect();
    assert_eq!(called, methods);
}
