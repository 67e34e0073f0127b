//! The routes for probes and scrapes, which need no credentials.

use axum::Router;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use littleraft::raw::RawStateMachine;
use littleraft::request::WeakReplica;
use prometheus::{Registry, TEXT_FORMAT, TextEncoder};

use super::Stopped;
use super::api::{ApiError, upgrade};
use crate::ready::probe_readiness;

pub(super) fn routes<M: RawStateMachine>(
    replica: WeakReplica<M>,
    registry: Registry,
    stopped: Stopped,
) -> Router {
    Router::new()
        .route("/health", get(health).with_state(stopped))
        .route("/ready", get(ready).with_state(replica))
        .route("/metrics", get(metrics).with_state(registry))
}

/// Fails only if a restart of the process can help, which it does not while the replica waits for
/// its peers.
async fn health(State(stopped): State<Stopped>) -> Result<&'static str, ApiError> {
    match stopped.has_changed() {
        Ok(false) => Ok("ok\n"),
        // The reason is omitted, because it may quote the application's data.
        _ => Err(ApiError::unavailable("the replica has stopped")),
    }
}

async fn ready<M: RawStateMachine>(
    State(replica): State<WeakReplica<M>>,
) -> Result<&'static str, ApiError> {
    let replica = upgrade(&replica)?;
    probe_readiness(&replica)
        .await
        .map_err(|reason| ApiError::unavailable(format!("{reason}\n")))?;
    Ok("ready\n")
}

async fn metrics(State(registry): State<Registry>) -> Result<impl IntoResponse, ApiError> {
    let text = TextEncoder::new().encode_to_string(&registry.gather());
    let text = text.map_err(ApiError::unavailable)?;
    Ok(([(CONTENT_TYPE, TEXT_FORMAT)], text))
}
