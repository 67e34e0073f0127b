//! The readiness, version and metrics endpoints.

use std::sync::Arc;

use apps_group::{METRICS_TYPE, NotReady, probe_readiness};
use axum::Json;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use serde_json::{Value, json};

use crate::error::HttpError;
use crate::service::Service;

/// Returns 200 and the leader's ID if this replica can serve a query now, and 503 otherwise.
pub async fn ready(State(service): State<Arc<Service>>) -> Result<String, HttpError> {
    if let Some(reason) = NotReady::of_repair(&service.status()) {
        return Err(HttpError::unavailable(reason));
    }
    let probe = || async {
        let barrier = service.replica.read(|_| ()).await;
        barrier.map_err(|error| error.to_string())?;
        let leader = service.status().leader;
        leader.ok_or_else(|| "no leader is known".to_owned())
    };
    let leader = probe_readiness(probe)
        .await
        .map_err(HttpError::unavailable)?;
    Ok(format!("ready: replica {leader} is the leader\n"))
}

/// Returns the version.
pub async fn version() -> Json<Value> {
    Json(json!({ "version": env!("CARGO_PKG_VERSION") }))
}

/// Returns this replica's Prometheus metrics, without contacting other replicas.
pub async fn metrics(State(service): State<Arc<Service>>) -> Result<impl IntoResponse, HttpError> {
    let logs = service.local_logs().await.map_err(HttpError::unavailable)?;
    let status = service.status();
    let ((lines, bytes), streams) = (logs.size(), logs.labels().count());
    let own = [
        ("lines", "Number of stored lines", lines),
        (
            "bytes",
            "Uncompressed size of the stored lines in bytes",
            bytes,
        ),
        (
            "streams",
            "Number of streams with stored lines",
            streams as u64,
        ),
        (
            "added_total",
            "Total number of lines added to the cluster",
            logs.last_line(),
        ),
    ];
    let own = [&own[..], &service.archiving.metric_values()].concat();
    let page = apps_group::metrics("logs", &status, &own);
    Ok(([(header::CONTENT_TYPE, METRICS_TYPE)], page))
}
