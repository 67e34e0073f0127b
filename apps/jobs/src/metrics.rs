//! The metrics port. It is separate because the client port does not serve HTTP.

use std::sync::Arc;

use apps_common::{Acceptor, Port, Scrape, serve_http};
use axum::Router;
use axum::extract::State;
use axum::routing::get;

use crate::service::Service;

const HEADER_BYTES_MAX: usize = 16 << 10;

/// Serves `/metrics` for the lifetime of the process.
pub async fn serve(port: Port, service: Arc<Service>) -> ! {
    let router = Router::new()
        .route("/metrics", get(metrics))
        .with_state(service);
    port.serve(Acceptor::default(), move |client| {
        let disconnected = client.disconnected();
        serve_http(
            client.stream,
            disconnected,
            router.clone(),
            HEADER_BYTES_MAX,
        )
    })
    .await
}

async fn metrics(State(service): State<Arc<Service>>) -> Scrape {
    service
        .metrics
        .scrape("jobs", &service.replica, &service.archiving)
}
