//! Helpers that simulate malicious clients and create the user accounts for those clients.

use axum::body::Body as Streamed;
use axum::http;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http_body_util::BodyExt;
use littleraft_api::authpb::Permission;
use littleraft_api::authpb::permission::Type;
use littleraft_api::etcdserverpb::auth_client::AuthClient;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::request_op::Request as Op;
use littleraft_api::etcdserverpb::*;
use prost::Message;
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tower::Service;

pub const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
pub const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// The HTTP/2 connection preface, followed by an empty SETTINGS frame.
pub const HTTP_2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The password of all users.
pub const PASSWORD: &str = "secret";

/// Adds the users `root`, `reader` (who can read keys with the prefix `k`) and `guest` (who has no
/// permissions), and enables authentication.
pub async fn add_users(channel: &Channel) {
    let mut auth = AuthClient::new(channel.clone());
    for name in ["root", "reader", "guest"] {
        let user = AuthUserAddRequest {
            name: name.into(),
            password: PASSWORD.into(),
            ..AuthUserAddRequest::default()
        };
        auth.user_add(user).await.expect("user should be added");
        let role = AuthRoleAddRequest { name: name.into() };
        auth.role_add(role).await.expect("role should be added");
        let user = name.into();
        let role = name.into();
        let granted = auth.user_grant_role(AuthUserGrantRoleRequest { user, role });
        granted.await.expect("role should be granted");
    }
    let perm =
        Some(Permission { perm_type: Type::Read.into(), key: "k".into(), range_end: "l".into() });
    let name = "reader".into();
    let granted = auth.role_grant_permission(AuthRoleGrantPermissionRequest { name, perm });
    granted.await.expect("permission should be granted");
    let enabled = auth.auth_enable(AuthEnableRequest {}).await;
    enabled.expect("authentication should be enabled");
}

/// Returns a user's token.
pub async fn authenticate(channel: &Channel, name: &str) -> String {
    let login = login(name, PASSWORD);
    let response = AuthClient::new(channel.clone()).authenticate(login).await;
    response.expect("authentication should succeed").into_inner().token
}

pub fn login(name: &str, password: &str) -> AuthenticateRequest {
    let name = name.into();
    let password = password.into();
    AuthenticateRequest { name, password }
}

pub fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let token = token.parse().expect("token should be valid metadata");
    request.metadata_mut().insert("token", token);
    request
}

fn op(request: Op) -> RequestOp {
    let request = Some(request);
    RequestOp { request }
}

pub fn txn(success: Vec<RequestOp>) -> TxnRequest {
    TxnRequest { success, ..TxnRequest::default() }
}

/// Puts about `count` keys that begin with `k`.
pub async fn fill(channel: &Channel, count: usize) {
    let put = |number| {
        op(Op::RequestPut(PutRequest { key: format!("k{number}").into(), ..PutRequest::default() }))
    };
    for first in (0..count).step_by(128) {
        let puts = txn((first..first + 128).map(put).collect());
        let put = KvClient::new(channel.clone()).txn(puts).await;
        put.expect("write should succeed");
    }
}

/// Returns a transaction with `width` range requests, nested `depth` times with `width` copies at
/// each level. Each range request scans all keys with the prefix `k` but returns no keys.
pub fn nested(width: usize, depth: usize) -> TxnRequest {
    let inner = match depth {
        0 => Op::RequestRange(RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            min_mod_revision: 1 << 20,
            ..RangeRequest::default()
        }),
        _ => Op::RequestTxn(nested(width, depth - 1)),
    };
    txn(vec![op(inner); width])
}

/// Encodes a message with gRPC framing.
pub fn framed(message: &impl Message) -> Bytes {
    let length = (message.encoded_len() as u32).to_be_bytes();
    [&[0], &length[..], &message.encode_to_vec()].concat().into()
}

/// Returns an incomplete message: almost 2 MB long, with the last byte missing.
pub fn unfinished() -> Bytes {
    let message = framed(&PutRequest { value: vec![0; 2_000_000].into(), ..PutRequest::default() });
    message.slice(..message.len() - 1)
}

/// Returns a stream that yields `part` and then never ends.
pub fn never_ending(part: Bytes) -> impl Stream<Item = Bytes> {
    stream::iter([part]).chain(stream::pending())
}

/// Sends a raw gRPC request with each of `parts` in separate frames, and returns the response body.
/// An empty `token` means no token.
pub async fn call(
    mut channel: Channel,
    path: &str,
    token: &str,
    parts: impl Stream<Item = Bytes> + Send + 'static,
) -> Result<Body, Status> {
    let body = Body::new(Streamed::from_stream(parts.map(Ok::<_, !>)));
    let request = http::Request::post(path)
        .header("content-type", "application/grpc")
        .header("token", token)
        .body(body);
    let disconnected = |error| Status::unavailable(format!("{error:?}"));
    let ready = std::future::poll_fn(|context| channel.poll_ready(context));
    ready.await.map_err(disconnected)?;
    let response = channel.call(request.expect("request should be valid")).await;
    let response = response.map_err(disconnected)?;
    match Status::from_header_map(response.headers()) {
        Some(rejection) => Err(rejection),
        None => Ok(response.into_body()),
    }
}

/// Reads a response to the end and returns the number of messages.
pub async fn count_messages(response: Body) -> Result<usize, Status> {
    let bytes = response.collect().await?.to_bytes();
    let mut count = 0;
    let mut rest = &bytes[..];
    while let Some(([_flag, length @ ..], tail)) = rest.split_first_chunk::<5>() {
        rest = &tail[u32::from_be_bytes(*length) as usize..];
        count += 1;
    }
    Ok(count)
}

/// Returns the requests that create a watch and then cancel it, as jetcd does.
pub fn watch_and_cancel() -> [Bytes; 2] {
    use watch_request::RequestUnion::{CancelRequest, CreateRequest};

    let create =
        CreateRequest(WatchCreateRequest { key: "key".into(), ..WatchCreateRequest::default() });
    let cancel = CancelRequest(WatchCancelRequest { watch_id: 0 });
    [create, cancel].map(|request| {
        let request_union = Some(request);
        framed(&WatchRequest { request_union })
    })
}
