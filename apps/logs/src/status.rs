//! The readiness, version and metrics endpoints.

use std::sync::Arc;

use apps_common::Scrape;
use axum::Json;
use axum::extract::State;
use littleraft_admin::probe_readiness;
use serde_json::{Value, json};

use crate::error::HttpError;
use crate::logs::StoreSize;
use crate::service::Service;

/// Returns 200 and the leader's ID if this replica can serve a query now, and 503 otherwise.
pub async fn ready(State(service): State<Arc<Service>>) -> Result<String, HttpError> {
    let probe = || async {
        let barrier = service.replica.read(|_| ()).await;
        barrier.map_err(|error| error.to_string())?;
        let leader = service.status().leader;
        leader.ok_or_else(|| "no leader is known".to_owned())
    };
    let leader = probe_readiness(|| service.status(), probe)
        .await
        .map_err(HttpError::unavailable)?;
    Ok(format!("ready: replica {leader} is the leader\n"))
}

/// Returns the version.
pub async fn version() -> Json<Value> {
    Json(json!({ "version": env!("CARGO_PKG_VERSION") }))
}

/// Returns this replica's Prometheus metrics, without contacting other replicas.
pub async fn metrics(State(service): State<Arc<Service>>) -> Scrape {
    let scrape = service.metrics.scrape();
    // The state is unavailable during a repair, when the other metrics matter most.
    if let Ok(logs) = service.local_logs().await {
        let StoreSize { lines, bytes } = logs.size();
        let streams = logs.labels().count() as u64;
        scrape.gauge("lines", "Number of stored lines", lines);
        scrape.gauge("bytes", "Uncompressed size of the stored lines", bytes);
        scrape.gauge("streams", "Number of streams with stored lines", streams);
        scrape.counter(
            "added_total",
            "Total number of lines added to the cluster",
            logs.last_line(),
        );
    }
    scrape
}
