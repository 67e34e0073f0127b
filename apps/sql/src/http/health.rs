//! The readiness probe, which follows the same path as a client request.

use std::error::Error;
use std::sync::Arc;

use axum::body::to_bytes;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use littleraft_admin::{NotReady, probe_readiness};

use crate::failure::Failure;
use crate::http::api::Api;
use crate::http::repair::check_cluster_id;

/// Returns 200 if this replica can serve a request now, and 503 otherwise.
pub async fn health(State(api): State<Arc<Api>>) -> Response {
    match probe_readiness(|| api.service.replica.status(), || probe(&api)).await {
        Ok(()) => "OK".into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason.to_string()).into_response(),
    }
}

/// Middleware that rejects requests while the replica is stopped for a repair, because its state is
/// then closed or incomplete. The metrics remain available.
pub async fn reject_during_repair(
    State(api): State<Arc<Api>>,
    request: Request,
    next: Next,
) -> Response {
    let replica = &api.service.replica;
    if has_state(&api) || request.uri().path() == "/metrics" {
        return next.run(request).await;
    }
    api.service.metrics.count_error("other", "503");
    let reason = NotReady::of_wait(&replica.status());
    let reason = reason.map_or_else(|| "repair in progress".into(), |reason| reason.to_string());
    Failure::no_leader(reason).into_response()
}

/// Returns whether the state machine is open.
pub fn has_state(api: &Api) -> bool {
    !api.service.replica.is_repairing() && api.service.reopened.borrow().is_some()
}

async fn probe(api: &Api) -> Result<(), Box<dyn Error + Send + Sync>> {
    let leadership = *api.service.leadership.borrow();
    let (_, leader) = leadership.ok_or("no leader is known")?;
    if leader != api.id {
        let response = api.peers.get(leader, "ready").await;
        let body = response.map_err(|error| format!("cannot forward to the leader: {error}"))?;
        // A lagging follower, such as one with a full disk, can forward every request as long as it
        // has the same databases and tokens as the leader.
        if to_bytes(body, size_of::<u64>()).await? == access_digest(api) {
            return Ok(());
        }
    }
    Ok(api.service.barrier().await?)
}

/// Handles the request that a follower sends to the leader as part of its readiness probe.
pub async fn for_follower(
    State(api): State<Arc<Api>>,
    Path(cluster): Path<u64>,
) -> Result<Vec<u8>, StatusCode> {
    check_cluster_id(&api, cluster)?;
    let barrier = api.service.barrier().await;
    barrier.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(access_digest(&api))
}

fn access_digest(api: &Api) -> Vec<u8> {
    let digest = api.service.state().catalog.lock().access_digest();
    digest.to_le_bytes().into()
}
