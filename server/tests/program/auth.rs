//! Tests users, roles and permissions. The tests compare the behavior with a real etcd, and check
//! that the vulnerabilities in etcd's security advisories are not present.
//!
//! `LITTLE_RAFT_ETCD` is the path of etcd's binary, as in `differential.rs`.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use littleraft_api::authpb::permission::Type;
use littleraft_api::authpb::{Permission, UserAddOptions};
use littleraft_api::etcdserverpb::auth_client::AuthClient;
use littleraft_api::etcdserverpb::cluster_client::ClusterClient;
use littleraft_api::etcdserverpb::compare::{CompareResult, CompareTarget};
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::request_op::Request as Op;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use littleraft_api::etcdserverpb::*;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::common::Server;
use crate::common::hostile::{login, with_token};
use crate::common::timeouts::block_on;
use crate::common::watches::{Watches, watch};
use crate::transcript::{CHEAP_PASSWORDS, Transcript, compare};

fn user(name: &str, password: &str) -> AuthUserAddRequest {
    AuthUserAddRequest {
        name: name.into(),
        password: password.into(),
        ..AuthUserAddRequest::default()
    }
}

fn role(name: &str) -> AuthRoleAddRequest {
    AuthRoleAddRequest { name: name.into() }
}

fn grant(user: &str, role: &str) -> AuthUserGrantRoleRequest {
    AuthUserGrantRoleRequest { user: user.into(), role: role.into() }
}

fn permit(
    role: &str,
    kind: Type,
    key: &'static str,
    end: &'static str,
) -> AuthRoleGrantPermissionRequest {
    AuthRoleGrantPermissionRequest {
        name: role.into(),
        perm: Some(Permission { perm_type: kind.into(), key: key.into(), range_end: end.into() }),
    }
}

fn range(key: &'static str, end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: end.into(), ..RangeRequest::default() }
}

fn put(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: "value".into(), ..PutRequest::default() }
}

fn delete(key: &'static str, end: &'static str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false }
}

fn txn(ops: Vec<Op>) -> TxnRequest {
    let ops = ops.into_iter().map(|op| RequestOp { request: Some(op) });
    TxnRequest { success: ops.collect(), ..TxnRequest::default() }
}

/// Adds `root` and a user `ann` with the role `reader`, and enables authentication. Returns both
/// users' tokens.
async fn prepare(auth: &mut AuthClient<Channel>, transcript: &mut Transcript) -> (String, String) {
    transcript.record("status", auth.auth_status(AuthStatusRequest {}).await);
    transcript.record("enable", auth.auth_enable(AuthEnableRequest {}).await);
    transcript.record("login", auth.authenticate(login("root", "r")).await);
    transcript.record("add root", auth.user_add(user("root", "r")).await);
    transcript.record("enable", auth.auth_enable(AuthEnableRequest {}).await);
    for name in ["", "reader", "reader", "spare"] {
        transcript.record("add role", auth.role_add(role(name)).await);
    }
    for name in ["", "ann", "ann"] {
        transcript.record("add user", auth.user_add(user(name, "a")).await);
    }
    for (user, role) in [
        ("root", "root"),
        ("ann", "reader"),
        ("ann", "reader"),
        ("ann", "nothing"),
        ("nobody", "reader"),
        ("ann", "spare"),
    ] {
        let granted = auth.user_grant_role(grant(user, role)).await;
        transcript.record("grant role", granted);
    }
    for request in [
        permit("reader", Type::Read, "a", "c"),
        permit("reader", Type::Write, "a", ""),
        permit("reader", Type::Read, "x", ""),
        permit("reader", Type::Readwrite, "x", ""),
        permit("reader", Type::Readwrite, "c", "e"),
        permit("nothing", Type::Read, "x", ""),
        AuthRoleGrantPermissionRequest { perm: None, ..permit("reader", Type::Read, "x", "") },
    ] {
        let granted = auth.role_grant_permission(request).await;
        transcript.record("grant permission", granted);
    }
    transcript.record("enable", auth.auth_enable(AuthEnableRequest {}).await);
    let root = auth.authenticate(login("root", "r")).await;
    let ann = auth.authenticate(login("ann", "a")).await;
    let token = |response: Result<Response<AuthenticateResponse>, Status>| {
        response.expect("authentication should succeed").into_inner().token
    };
    (token(root), token(ann))
}

async fn scenario(channel: Channel) -> Vec<String> {
    let mut transcript = Transcript::default();
    let mut auth = AuthClient::new(channel.clone());
    let mut kv = KvClient::new(channel.clone());
    let mut lease = LeaseClient::new(channel);
    let (root, ann) = prepare(&mut auth, &mut transcript).await;
    for (name, password) in [("ann", "b"), ("nobody", "a"), ("", "")] {
        let response = auth.authenticate(login(name, password)).await;
        transcript.record("login", response);
    }

    let again = auth.authenticate(with_token("wrong.1", login("ann", "b"))).await;
    transcript.record("login with an old token", again);

    // Test reads and writes by the user `ann`, and by clients with a missing or invalid token.
    transcript.record("nobody reads", kv.range(range("a", "")).await);
    transcript.record("nobody puts", kv.put(put("a")).await);
    let wrong = kv.range(with_token("wrong.1", range("a", ""))).await;
    transcript.record("wrong token", wrong);
    for key in ["a", "b", "c", "x", "z"] {
        transcript.record("ann puts", kv.put(with_token(&ann, put(key))).await);
    }
    transcript.record("root puts", kv.put(with_token(&root, put("z"))).await);
    for (key, end) in [
        ("a", ""),
        ("a", "c"),
        ("a", "e"),
        ("a", "f"),
        ("b", "\0"),
        ("x", ""),
        ("x", "y"),
        ("z", ""),
    ] {
        let read = kv.range(with_token(&ann, range(key, end))).await;
        transcript.record("ann reads", read);
    }
    for (key, end) in [("a", ""), ("a", "c"), ("c", "e"), ("x", "")] {
        let deleted = kv.delete_range(with_token(&ann, delete(key, end))).await;
        transcript.record("ann deletes", deleted);
    }
    let previous = PutRequest { prev_kv: true, ..put("x") };
    transcript.record("ann puts", kv.put(with_token(&ann, previous)).await);
    for ops in [
        vec![Op::RequestPut(put("x")), Op::RequestRange(range("a", "c"))],
        vec![Op::RequestPut(put("x")), Op::RequestRange(range("z", ""))],
        vec![Op::RequestPut(put("b"))],
        vec![Op::RequestDeleteRange(delete("z", ""))],
        vec![Op::RequestRange(range("z", ""))],
    ] {
        let response = kv.txn(with_token(&ann, txn(ops))).await;
        transcript.record("ann's transaction", response);
    }

    // Revoking a lease deletes its keys, so the user needs write permission on those keys.
    let granted = lease.lease_grant(with_token(&ann, LeaseGrantRequest { ttl: 60, id: 5 }));
    transcript.record("ann's lease", granted.await);
    let leased_put = |key| PutRequest { lease: 5, ..put(key) };
    transcript.record("root puts", kv.put(with_token(&root, leased_put("z"))).await);
    transcript.record("ann puts", kv.put(with_token(&ann, leased_put("x"))).await);
    let revoke = LeaseRevokeRequest { id: 5 };
    transcript.record("ann revokes", lease.lease_revoke(with_token(&ann, revoke)).await);
    transcript.record("root revokes", lease.lease_revoke(with_token(&root, revoke)).await);

    // Only root can manage users and roles, but every user can view their own account and roles.
    transcript.record("add user", auth.user_add(with_token(&ann, user("eve", "e"))).await);
    let status = auth.auth_status(with_token(&root, AuthStatusRequest {})).await;
    transcript.record("status", status);
    for name in ["ann", "root"] {
        let get = AuthUserGetRequest { name: name.into() };
        transcript.record("get user", auth.user_get(with_token(&ann, get.clone())).await);
        transcript.record("get user", auth.user_get(with_token(&root, get)).await);
    }
    for role in ["reader", "root", "nothing"] {
        let get = AuthRoleGetRequest { role: role.into() };
        transcript.record("get role", auth.role_get(with_token(&ann, get.clone())).await);
        transcript.record("get role", auth.role_get(with_token(&root, get)).await);
    }
    transcript.record("users", auth.user_list(with_token(&root, AuthUserListRequest {})).await);
    transcript.record("roles", auth.role_list(with_token(&root, AuthRoleListRequest {})).await);
    transcript.record("roles", auth.role_list(with_token(&ann, AuthRoleListRequest {})).await);

    // The root user and role cannot be removed.
    let delete_user = |name: &str| AuthUserDeleteRequest { name: name.into() };
    let delete_role = |role: &str| AuthRoleDeleteRequest { role: role.into() };
    let take =
        |name: &str, role: &str| AuthUserRevokeRoleRequest { name: name.into(), role: role.into() };
    for name in ["root", "nobody"] {
        let deleted = auth.user_delete(with_token(&root, delete_user(name))).await;
        transcript.record("delete user", deleted);
    }
    for role in ["root", "nothing", "spare"] {
        let deleted = auth.role_delete(with_token(&root, delete_role(role))).await;
        transcript.record("delete role", deleted);
    }
    for (name, role) in [("root", "root"), ("ann", "spare"), ("nobody", "reader")] {
        let revoked = auth.user_revoke_role(with_token(&root, take(name, role))).await;
        transcript.record("revoke role", revoked);
    }

    // Overlapping permissions are combined.
    for request in [permit("reader", Type::Write, "b", "d"), permit("reader", Type::Read, "d", "g")]
    {
        let granted = auth.role_grant_permission(with_token(&root, request)).await;
        transcript.record("grant permission", granted);
    }
    for (key, end) in [("b", "e"), ("a", "e"), ("b", "f")] {
        let deleted = kv.delete_range(with_token(&ann, delete(key, end))).await;
        transcript.record("ann deletes", deleted);
    }
    for (key, end) in [("a", "g"), ("b", "f"), ("a", "h"), ("f", "\0")] {
        let read = kv.range(with_token(&ann, range(key, end))).await;
        transcript.record("ann reads", read);
    }

    // Changes take effect immediately.
    let forbid = |key: &'static str| AuthRoleRevokePermissionRequest {
        role: "reader".into(),
        key: key.into(),
        range_end: Default::default(),
    };
    for key in ["x", "x"] {
        let revoked = auth.role_revoke_permission(with_token(&root, forbid(key))).await;
        transcript.record("revoke permission", revoked);
    }
    transcript.record("ann reads", kv.range(with_token(&ann, range("x", ""))).await);
    transcript.record("ann reads", kv.range(with_token(&ann, range("a", ""))).await);
    let changed = AuthUserChangePasswordRequest {
        name: "ann".into(),
        password: "other".into(),
        hashed_password: String::new(),
    };
    let changed = auth.user_change_password(with_token(&root, changed)).await;
    transcript.record("change password", changed);
    transcript.record("old token", kv.range(with_token(&ann, range("a", ""))).await);
    transcript.record("old password", auth.authenticate(login("ann", "a")).await);
    transcript.record("disable", auth.auth_disable(with_token(&root, AuthDisableRequest {})).await);
    transcript.record("nobody reads", kv.range(range("a", "\0")).await);
    transcript.record("status", auth.auth_status(AuthStatusRequest {}).await);
    transcript.responses
}

#[test]
fn user_and_role_responses_match_etcd() {
    compare(scenario);
}

/// Returns the reason why a watch was rejected, or an empty string.
fn rejection(first: &WatchResponse) -> &str {
    assert!(first.created && first.canceled == (first.watch_id == -1), "{first:?}");
    &first.cancel_reason
}

/// A client may keep one watch stream open for days, and its permissions can change during that
/// time. The test expects the responses of etcd 3.7 rather than 3.5, because etcd 3.5 stops serving
/// the first watch on a stream after rejecting another watch.
#[test]
fn new_watch_on_old_stream_uses_current_permissions() {
    const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    const NO_USER: &str = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    const BAD_TOKEN: &str =
        "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    let server = Server::single_with(&CHEAP_PASSWORDS);
    block_on(async {
        let channel = server.channel().await;
        let mut auth = AuthClient::new(channel.clone());
        let mut kv = KvClient::new(channel.clone());
        let open = async |metadata| {
            let x = RequestUnion::CreateRequest(watch("x", "", 0));
            let stream = Watches::open_as(channel.clone(), x, metadata).await;
            let mut stream = stream.expect("stream should open even if its watch is rejected");
            (stream.next().await, stream)
        };
        let (first, mut early) = open(None).await;
        assert_eq!(rejection(&first), "", "authentication is not enabled yet");
        let (root, ann) = prepare(&mut auth, &mut Transcript::default()).await;
        early.expect_interruption().await;
        assert_eq!(rejection(&open(None).await.0), NO_USER);
        let wrong = open(Some(("token", "wrong.1"))).await.0;
        assert_eq!(rejection(&wrong), BAD_TOKEN);
        let (first, mut stream) = open(Some(("token", &ann))).await;
        assert_eq!(rejection(&first), "");

        let changed = auth.role_add(with_token(&root, role("other"))).await;
        changed.expect("root should be allowed");
        for (key, end, expected) in [("a", "c", ""), ("z", "", DENIED), ("x", "", "")] {
            let first = stream.watch(watch(key, end, 0)).await;
            assert_eq!(rejection(&first), expected, "{key}");
        }
        // Revoking a permission ends only the streams that need it.
        let (_, mut other) = open(Some(("token", &ann))).await;
        other.send_request(RequestUnion::CancelRequest(Default::default())).await;
        assert!(other.next().await.canceled);
        assert_eq!(rejection(&other.watch(watch("a", "c", 0)).await), "");
        let forbid = AuthRoleRevokePermissionRequest {
            role: "reader".into(),
            key: "x".into(),
            range_end: Default::default(),
        };
        let changed = auth.role_revoke_permission(with_token(&root, forbid)).await;
        changed.expect("root should be allowed");
        stream.expect_interruption().await;
        let (first, mut stream) = open(Some(("token", &ann))).await;
        assert_eq!(rejection(&first), DENIED);
        for key in ["x", "a"] {
            kv.put(with_token(&root, put(key))).await.expect("root should be allowed");
        }
        assert_eq!(other.next().await.events.len(), 1);
        // Changing the password invalidates the token.
        let changed = AuthUserChangePasswordRequest {
            name: "ann".into(),
            password: "other".into(),
            hashed_password: String::new(),
        };
        let changed = auth.user_change_password(with_token(&root, changed)).await;
        changed.expect("root should be allowed");
        other.expect_interruption().await;
        assert_eq!(rejection(&stream.watch(watch("a", "", 0)).await), BAD_TOKEN);
        let changed = auth.auth_disable(with_token(&root, AuthDisableRequest {})).await;
        changed.expect("root should be allowed");
        assert_eq!(rejection(&stream.watch(watch("z", "", 0)).await), "");
    });
}

/// With etcd, a client has to authenticate again if its token expires while its stream is open.
/// Most clients do not handle this case, so Little Raft keeps the stream usable.
#[test]
fn stream_outlives_its_token() {
    let ttl = Duration::from_secs(1);
    let server = Server::single_with(&[&CHEAP_PASSWORDS[..], &["--auth-token-ttl=1"]].concat());
    block_on(async {
        let channel = server.channel().await;
        let mut auth = AuthClient::new(channel.clone());
        prepare(&mut auth, &mut Transcript::default()).await;
        let open = async |token: &str| {
            let first = RequestUnion::CreateRequest(watch("x", "", 0));
            let opened = Watches::open_as(channel.clone(), first, Some(("token", token))).await;
            let mut stream = opened.expect("stream should open");
            (stream.next().await, stream)
        };
        // On a busy host, the token may expire even before the first watch.
        let (ann, mut stream) = loop {
            let ann = auth.authenticate(login("ann", "a")).await;
            let ann = ann.expect("authentication should succeed").into_inner().token;
            let (first, stream) = open(&ann).await;
            if !first.canceled {
                break (ann, stream);
            }
        };
        tokio::time::sleep(2 * ttl).await;
        assert!(!stream.watch(watch("a", "", 0)).await.canceled);
        assert!(
            stream.watch(watch("z", "", 0)).await.canceled,
            "ann has no permission on this key"
        );
        let (rejected, _) = open(&ann).await;
        assert!(rejected.cancel_reason.contains("invalid auth token"), "{rejected:?}");
    });
}

/// Each of these requests was allowed by some version of etcd, and is the subject of a security
/// advisory from 2023 or later.
#[test]
fn requests_from_etcd_advisories_are_denied() {
    let server = Server::single_with(&CHEAP_PASSWORDS);
    block_on(async {
        let channel = server.channel().await;
        let mut auth = AuthClient::new(channel.clone());
        let mut kv = KvClient::new(channel.clone());
        let mut lease = LeaseClient::new(channel.clone());
        let (root, ann) = prepare(&mut auth, &mut Transcript::default()).await;
        let grant = LeaseGrantRequest { ttl: 60, id: 5 };
        lease.lease_grant(with_token(&root, grant)).await.expect("grant should succeed");
        let secret = PutRequest { lease: 5, ..put("z") };
        kv.put(with_token(&root, secret)).await.expect("root should be allowed");
        let denied = |what: &str, response: Result<(), Status>| {
            let status = response.expect_err(what);
            assert_eq!(status.code(), Code::PermissionDenied, "{what}: {status}");
        };

        // The names of a lease's keys.
        let keys = LeaseTimeToLiveRequest { id: 5, keys: true };
        let response = lease.lease_time_to_live(with_token(&ann, keys)).await;
        denied("names of keys", response.map(drop));
        // A nested transaction.
        let nested = txn(vec![Op::RequestTxn(txn(vec![Op::RequestRange(range("z", ""))]))]);
        denied("nested", kv.txn(with_token(&ann, nested)).await.map(drop));
        let nested = txn(vec![Op::RequestTxn(txn(vec![Op::RequestPut(put("z"))]))]);
        denied("nested", kv.txn(with_token(&ann, nested)).await.map(drop));
        // Test puts inside a transaction that return the previous value or attach a lease. From
        // here on, `ann` can write the key `c` but not read it.
        let only_write = permit("reader", Type::Write, "c", "e");
        let changed = auth.role_grant_permission(with_token(&root, only_write)).await;
        changed.expect("root should be allowed");
        let previous = PutRequest { prev_kv: true, ..put("c") };
        let previous = txn(vec![Op::RequestPut(previous)]);
        denied("previous", kv.txn(with_token(&ann, previous)).await.map(drop));
        let joins = PutRequest { lease: 5, ..put("c") };
        let joins = txn(vec![Op::RequestPut(joins)]);
        denied("joins a lease", kv.txn(with_token(&ann, joins)).await.map(drop));
        // A comparison reveals information about a key.
        let compares = TxnRequest {
            compare: vec![Compare {
                key: "z".into(),
                target: CompareTarget::Version.into(),
                result: CompareResult::Greater.into(),
                ..Compare::default()
            }],
            ..TxnRequest::default()
        };
        denied("compares", kv.txn(with_token(&ann, compares)).await.map(drop));

        // Requests without a token.
        let assert_no_user = |what: &str, response: Result<(), Status>| {
            let status = response.expect_err(what);
            assert_eq!(status.message(), "etcdserver: user name is empty", "{what}");
        };
        let mut cluster = ClusterClient::new(channel.clone());
        let members = cluster.member_list(MemberListRequest::default()).await;
        assert_no_user("members", members.map(drop));
        let mut maintenance = MaintenanceClient::new(channel);
        let alarms = maintenance.alarm(AlarmRequest::default()).await;
        assert_no_user("alarms", alarms.map(drop));
        let granted = lease.lease_grant(LeaseGrantRequest { ttl: 60, id: 6 }).await;
        assert_no_user("grant", granted.map(drop));
        let listed = lease.lease_leases(LeaseLeasesRequest {}).await;
        assert_no_user("leases", listed.map(drop));
        let revoked = lease.lease_revoke(LeaseRevokeRequest { id: 5 }).await;
        assert_no_user("revoke", revoked.map(drop));
        let compacted = kv.compact(CompactionRequest::default()).await;
        assert_no_user("compact", compacted.map(drop));
        let chunks = kv.range_stream(with_token(&ann, range("z", ""))).await;
        denied("streamed range", chunks.map(drop));
        let saved = maintenance.snapshot(with_token(&ann, SnapshotRequest {})).await;
        denied("a backup", saved.map(drop));
    });
}

#[test]
fn user_without_password_cannot_authenticate() {
    let server = Server::single_with(&CHEAP_PASSWORDS);
    block_on(async {
        let mut auth = AuthClient::new(server.channel().await);
        prepare(&mut auth, &mut Transcript::default()).await;
        let root = auth.authenticate(login("root", "r")).await;
        let root = root.expect("authentication should succeed").into_inner().token;
        let eve = AuthUserAddRequest {
            options: Some(UserAddOptions { no_password: true }),
            ..user("eve", "")
        };
        auth.user_add(with_token(&root, eve)).await.expect("root should be allowed");
        let rejected = auth.authenticate(login("eve", "")).await;
        let rejected = rejected.expect_err("authentication should fail");
        assert!(rejected.message().contains("authentication failed"));
    });
}

#[test]
fn unusual_passwords_and_permissions_match_etcd() {
    compare(async |channel: Channel| {
        let mut auth = AuthClient::new(channel.clone());
        let mut transcript = Transcript::default();
        let (root, _) = prepare(&mut auth, &mut Transcript::default()).await;
        let eve = AuthUserAddRequest {
            options: Some(UserAddOptions { no_password: true }),
            ..user("eve", "")
        };
        transcript.record("add", auth.user_add(with_token(&root, eve)).await);
        let hash = BASE64_STANDARD
            .encode(bcrypt::hash("strong", 4).expect("length should be within the limit"));
        let too_long = "x".repeat(73);
        for (name, password, hashed_password) in [
            ("ann", "", &hash[..]),
            ("ann", &too_long, ""),
            ("ann", "", ""),
            ("eve", "strong", ""),
            ("ann", "a", ""),
        ] {
            let change = AuthUserChangePasswordRequest {
                name: name.into(),
                password: password.into(),
                hashed_password: hashed_password.into(),
            };
            transcript.record("change", auth.user_change_password(with_token(&root, change)).await);
            for guess in ["", "strong"] {
                let is_authenticated = auth.authenticate(login(name, guess)).await.is_ok();
                transcript.responses.push(format!("{name} with {guess:?}: {is_authenticated}"));
            }
        }

        let mut unknown = permit("reader", Type::Read, "m", "");
        unknown.perm.as_mut().expect("permission should be set").perm_type = 3;
        transcript.record("grant", auth.role_grant_permission(with_token(&root, unknown)).await);
        let ann = auth.authenticate(login("ann", "a")).await;
        let ann = ann.expect("authentication should succeed").into_inner().token;
        let mut kv = KvClient::new(channel);
        transcript.record("unknown type", kv.range(with_token(&ann, range("m", ""))).await);
        transcript.record("no keys", kv.delete_range(with_token(&ann, delete("z", "y"))).await);
        transcript.responses
    });
}

#[test]
fn keep_alive_stream_fails_after_password_change() {
    let server = Server::single_with(&CHEAP_PASSWORDS);
    block_on(async {
        let channel = server.channel().await;
        let mut auth = AuthClient::new(channel.clone());
        let (root, ann) = prepare(&mut auth, &mut Transcript::default()).await;
        let mut lease = LeaseClient::new(channel);
        let granted = lease.lease_grant(with_token(&ann, LeaseGrantRequest { ttl: 60, id: 5 }));
        granted.await.expect("any user should be allowed");
        let (requests, stream) = mpsc::channel(1);
        let stream = with_token(&ann, ReceiverStream::new(stream));
        let responses = lease.lease_keep_alive(stream).await;
        let mut responses = responses.expect("any user should be allowed").into_inner();
        let mut renew = async || {
            let sent = requests.send(LeaseKeepAliveRequest { id: 5 }).await;
            sent.expect("stream should continue");
            responses.message().await
        };
        renew().await.expect("renewal should succeed");
        let other = auth.user_add(with_token(&root, user("eve", "e"))).await;
        other.expect("root should be allowed");
        renew().await.expect("other users' changes should not affect the stream");
        let changed = AuthUserChangePasswordRequest {
            name: "ann".into(),
            password: "b".into(),
            ..AuthUserChangePasswordRequest::default()
        };
        let changed = auth.user_change_password(with_token(&root, changed)).await;
        changed.expect("root should be allowed");
        let rejected = renew().await.expect_err("renewal should fail after the password change");
        assert!(rejected.message().contains("revision of auth store is old"));
    });
}
