//! The pages on which a replica tells its state.

use std::sync::Arc;

use apps_group::{METRICS_TYPE, probe_readiness};
use axum::Json;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use serde_json::{Value, json};

use crate::answer::Refused;
use crate::service::Service;

/// Returns 200 and the leader's id if this replica can serve a query now, and 503 otherwise.
pub async fn ready(State(service): State<Arc<Service>>) -> Result<String, Refused> {
    let probe = || async {
        let barrier = service.replica.read(|_| ()).await;
        barrier.map_err(|error| error.to_string())?;
        let leader = service.status().leader;
        leader.ok_or_else(|| "no leader is known".to_owned())
    };
    let leader = probe_readiness(probe).await.map_err(Refused::unavailable)?;
    Ok(format!("ready: replica {leader} leads\n"))
}

/// Returns the version.
pub async fn version() -> Json<Value> {
    Json(json!({ "version": env!("CARGO_PKG_VERSION") }))
}

/// Returns numbers for Prometheus. They are this replica's, and the group is not asked.
pub async fn metrics(State(service): State<Arc<Service>>) -> Result<impl IntoResponse, Refused> {
    let logs = service.own_logs().await.map_err(Refused::unavailable)?;
    let status = service.status();
    let ((lines, bytes), streams) = (logs.size(), logs.labels().count());
    let own = [
        ("lines", "Lines that are kept", lines),
        ("bytes", "Memory of all lines", bytes),
        ("streams", "Streams that have lines", streams as u64),
        (
            "added_total",
            "Lines that were ever added to the group",
            logs.last_line(),
        ),
    ];
    let own = [&own[..], &service.archiving.numbers()].concat();
    let page = apps_group::metrics("logs", &status, &own);
    Ok(([(header::CONTENT_TYPE, METRICS_TYPE)], page))
}
