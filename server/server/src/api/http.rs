//! Plain HTTP routes: monitoring endpoints, the JSON gateway, and the fallback for unknown paths.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use little_raft_api::ETCD_VERSION;
use serde_json::json;
use tonic::Status;

use super::dispatch::Routers;
use super::request_metrics::MethodCounters;
use super::witness::Witness;
use super::{Api, gateway, health, large_txn, vars};
use crate::metrics::Metrics;
use crate::port::connections::Connection;
use crate::port::response_memory;
use crate::work::Queue;

/// Adds the monitoring endpoints, the JSON gateway and the fallbacks to the gRPC router.
pub fn add(router: Router, api: Arc<Api>) -> Routers {
    let pages = watched_pages(Arc::clone(&api));
    let calls = MethodCounters::new(&api.metrics.calls, api.traces.clone());
    let services = router.fallback(missing);
    let way = MiddlewareState {
        api: Arc::clone(&api),
        calls,
    };
    // The gateway converts these responses to JSON, so the memory permit is held by the JSON
    // response rather than by the gRPC response.
    let passed = services
        .clone()
        .layer(from_fn_with_state(way.clone(), pass));
    Routers {
        grpc: services.layer(from_fn_with_state(way, pass_and_hold)),
        gateway: gateway::routes(passed, Some(api)).layer(from_fn(hold)),
        pages: pages.layer(from_fn(hold)).fallback(no_page),
        dashboard: Router::new(),
    }
}

/// The state of the request middleware.
#[derive(Clone)]
struct MiddlewareState {
    api: Arc<Api>,
    calls: Arc<MethodCounters>,
}

/// Middleware that records metrics for a request and authorizes it. Both steps share one layer,
/// because each layer clones all inner layers for every request.
async fn pass(State(way): State<MiddlewareState>, request: Request, next: Next) -> Response {
    let MiddlewareState { api, calls } = way;
    let answer = async |request: Request| {
        let (mut head, body) = request.into_parts();
        match api.authorize(&head).await {
            Ok(caller) => head.extensions.insert(caller),
            Err(status) => return status.into_http(),
        };
        let request = Request::from_parts(head, body);
        if request.uri().path() != large_txn::PATH {
            return next.run(request).await;
        }
        let answer = api.pass_txn(request, next).await;
        answer.unwrap_or_else(Status::into_http)
    };
    calls.measure(request, answer).await
}

async fn pass_and_hold(way: State<MiddlewareState>, request: Request, next: Next) -> Response {
    response_memory::hold(pass(way, request, next).await)
}

/// Returns the monitoring endpoints.
fn watched_pages(api: Arc<Api>) -> Router {
    let metrics = metrics_page(|api: &Api| {
        api.metrics.set_archive(&api.archive_status());
        (&api.metrics, api.node.status())
    });
    let vars = |State(api): State<Arc<Api>>| async move {
        json_page(StatusCode::OK, &vars::vars(&api.node.status()))
    };
    health::pages()
        .route("/version", get(version))
        .route("/metrics", metrics)
        .route("/debug/vars", get(vars))
        .with_state(api)
}

/// Returns the `/metrics` handler. Rendering the metrics takes about a millisecond, and
/// unauthenticated clients can request them, so all requests are queued and served by a single
/// thread to limit CPU usage.
fn metrics_page<S: Send + Sync + 'static>(
    source: fn(&S) -> (&Metrics, little_raft::status::Status),
) -> MethodRouter<Arc<S>> {
    let queue = Arc::new(Queue::new(1));
    get(async move |State(state): State<Arc<S>>, request: Request| {
        let origin = Connection::of(request.extensions()).origin;
        let write = move || {
            let (metrics, status) = source(&state);
            metrics.page(&status)
        };
        match queue.run(origin, write).await {
            Ok(page) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], page).into_response(),
            Err(_) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        }
    })
}

async fn hold(request: Request, next: Next) -> Response {
    response_memory::hold(next.run(request).await)
}

/// Adds a witness's monitoring endpoints and JSON gateway. Requests for data fail with an error
/// that directs the client to another member.
pub fn add_to_witness(router: Router, witness: Arc<Witness>) -> Routers {
    let asked = Arc::clone(&witness);
    let grpc = router.fallback(|| async move { asked.no_data().into_http::<axum::body::Body>() });
    let metrics = metrics_page(|witness: &Witness| (&witness.metrics, witness.status()));
    let vars = |State(witness): State<Arc<Witness>>| async move {
        json_page(StatusCode::OK, &vars::vars(&witness.status()))
    };
    let pages = health::witness_pages()
        .route("/version", get(version))
        .route("/metrics", metrics)
        .route("/debug/vars", get(vars))
        .fallback(no_page)
        .with_state(witness);
    Routers {
        gateway: gateway::routes(grpc.clone(), None),
        grpc,
        pages,
        dashboard: Router::new(),
    }
}

async fn version() -> Response {
    let page = json!({
        "etcdserver": ETCD_VERSION,
        "etcdcluster": ETCD_VERSION,
        "storage": ETCD_VERSION,
        "little-raft": env!("CARGO_PKG_VERSION"),
    });
    json_page(StatusCode::OK, &page)
}

pub(super) fn json_page(code: StatusCode, page: &serde_json::Value) -> Response {
    (
        code,
        [(header::CONTENT_TYPE, "application/json")],
        page.to_string(),
    )
        .into_response()
}

async fn missing(request: Request) -> Response {
    let method = request.uri().path().trim_start_matches('/');
    let text = format!("{} is not implemented", method.replace('/', "."));
    Status::unimplemented(text).into_http::<axum::body::Body>()
}

async fn no_page(request: Request) -> Response {
    let path = request.uri().path();
    let text = format!("{path} not found; try /health, /metrics or /version, or use gRPC\n");
    (StatusCode::NOT_FOUND, text).into_response()
}
