//! Plain HTTP routes: monitoring endpoints, the JSON gateway, and the fallback for unknown paths.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use littleraft_api::ETCD_VERSION;
use serde_json::json;

use super::dispatch::Routers;
use super::witness::Witness;
use super::{Api, gateway, health, vars};
use crate::metrics::Metrics;
use crate::port::connections::Connection;
use crate::port::handler::Handler;
use crate::work::Queue;

/// Adds the monitoring endpoints and the JSON gateway to the gRPC services.
pub fn add(grpc: Handler, api: Arc<Api>) -> Routers {
    Routers {
        monitoring: monitoring_routes(Arc::clone(&api)).fallback(not_found),
        gateway: gateway::routes(grpc.clone(), Some(api)),
        grpc,
        dashboard: Router::new(),
    }
}

/// Returns the monitoring endpoints.
fn monitoring_routes(api: Arc<Api>) -> Router {
    let metrics = metrics_route(|api: &Api| (&api.metrics, api.node.status()));
    let vars = |State(api): State<Arc<Api>>| async move {
        json_response(StatusCode::OK, &vars::vars(&api.node.status()))
    };
    health::routes()
        .route("/version", get(version))
        .route("/metrics", metrics)
        .route("/debug/vars", get(vars))
        .with_state(api)
}

/// Returns the `/metrics` handler. Rendering the metrics takes about a millisecond, and
/// unauthenticated clients can request them, so all requests are queued and served by a single
/// thread to limit CPU usage.
fn metrics_route<S: Send + Sync + 'static>(
    source: fn(&S) -> (&Metrics, littleraft::status::Status),
) -> MethodRouter<Arc<S>> {
    let queue = Arc::new(Queue::new(1));
    get(async move |State(state): State<Arc<S>>, request: Request| {
        let origin = Connection::from_extensions(request.extensions()).origin;
        let write = move || {
            let (metrics, status) = source(&state);
            metrics.render(&status)
        };
        match queue.run(origin, write).await {
            Ok(body) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], body).into_response(),
            Err(_) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        }
    })
}

/// Adds a witness's monitoring endpoints and JSON gateway. Requests for data fail with an error
/// that directs the client to another member.
pub fn add_to_witness(router: Router, witness: Arc<Witness>) -> Routers {
    let for_grpc = Arc::clone(&witness);
    let grpc =
        router.fallback(|| async move { for_grpc.no_data().into_http::<axum::body::Body>() });
    let grpc = Handler::from_service(grpc.with_state::<()>(()));
    let metrics = metrics_route(|witness: &Witness| (&witness.metrics, witness.status()));
    let vars = |State(witness): State<Arc<Witness>>| async move {
        json_response(StatusCode::OK, &vars::vars(&witness.status()))
    };
    let routes = health::witness_routes()
        .route("/version", get(version))
        .route("/metrics", metrics)
        .route("/debug/vars", get(vars))
        .fallback(not_found)
        .with_state(witness);
    Routers {
        gateway: gateway::routes(grpc.clone(), None),
        grpc,
        monitoring: routes,
        dashboard: Router::new(),
    }
}

async fn version() -> Response {
    let body = json!({
        "etcdserver": ETCD_VERSION,
        "etcdcluster": ETCD_VERSION,
        "storage": ETCD_VERSION,
        "little-raft": env!("CARGO_PKG_VERSION"),
    });
    json_response(StatusCode::OK, &body)
}

pub(super) fn json_response(code: StatusCode, body: &serde_json::Value) -> Response {
    (code, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

async fn not_found(request: Request) -> Response {
    let path = request.uri().path();
    let text = format!("{path} not found; try /health, /metrics or /version, or use gRPC\n");
    (StatusCode::NOT_FOUND, text).into_response()
}
