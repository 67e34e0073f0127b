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
        monitoring: monitoring_routes(health::routes(), Arc::clone(&api), |api| {
            (&api.metrics, api.node.status())
        }),
        gateway: gateway::routes(grpc.clone(), Some(api)),
        grpc,
        dashboard: Router::new(),
    }
}

/// Returns the metrics and the status of a member.
type Source<S> = fn(&S) -> (&Metrics, littleraft::status::Status);

/// Adds the other monitoring endpoints to the `health` endpoints.
fn monitoring_routes<S: Send + Sync + 'static>(
    health: Router<Arc<S>>,
    state: Arc<S>,
    source: Source<S>,
) -> Router {
    let vars = async move |State(state): State<Arc<S>>| {
        json_response(StatusCode::OK, &vars::vars(&source(&state).1))
    };
    health
        .route("/version", get(version))
        .route("/metrics", metrics_route(source))
        .route("/debug/vars", get(vars))
        .fallback(not_found)
        .with_state(state)
}

/// Returns the `/metrics` handler. Rendering the metrics takes about a millisecond, and
/// unauthenticated clients can request them, so all requests are queued and served by a single
/// thread to limit CPU usage.
fn metrics_route<S: Send + Sync + 'static>(source: Source<S>) -> MethodRouter<Arc<S>> {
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
    let routes = monitoring_routes(health::witness_routes(), witness, |witness| {
        (&witness.metrics, witness.status())
    });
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
