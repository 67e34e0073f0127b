//! The routes for probes and scrapes, which need no credentials.

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Router};
use littleraft::raw::RawStateMachine;
use prometheus::{Registry, TEXT_FORMAT, TextEncoder};

use super::Stopped;
use super::api::ApiError;
use super::target::Selected;
use crate::ready::probe_readiness;

/// Returns the routes that exist once for each replica.
pub(super) fn replica_routes<M: RawStateMachine>() -> Router {
    Router::new().route("/ready", get(ready::<M>))
}

/// Returns the routes that exist once, even on a host with groups.
pub(super) fn process_routes(registry: Registry, stopped: Stopped) -> Router {
    Router::new()
        .route("/health", get(health).with_state(stopped))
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
    Extension(target): Selected<M>,
) -> Result<&'static str, ApiError> {
    let replica = target.replica()?;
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
