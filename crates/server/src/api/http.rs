//! Plain HTTP beside gRPC: pages, the JSON gateway, and an answer for unknown paths.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use little_raft_api::ETCD_VERSION;
use serde_json::json;
use tonic::Code;

use super::door::Routers;
use super::measure::Calls;
use super::witness::Witness;
use super::{Api, gateway, health, vars};
use crate::port::unread;

/// The largest message that a witness reads before it refuses it.
const REFUSED_BYTES_MAX: usize = 2 << 20;

/// Adds the pages, an answer for unknown paths, and a correction of errors for all answers.
pub fn add(router: Router, api: Arc<Api>, message_bytes_max: usize) -> Routers {
    let pages = watched_pages(Arc::clone(&api));
    let calls = Calls::new(&api.metrics.calls);
    let services = router.fallback(missing);
    let way = Way { api, calls };
    // The gateway makes other answers of these. Those are held.
    let passed = services
        .clone()
        .layer(from_fn_with_state(way.clone(), pass));
    Routers {
        grpc: services.layer(from_fn_with_state(way, pass_and_hold)),
        gateway: gateway::routes(passed, message_bytes_max).layer(from_fn(hold)),
        pages: pages.layer(from_fn(hold)).fallback(no_page),
        group: Router::new(),
    }
}

/// The state that each call passes on its way to its method.
#[derive(Clone)]
struct Way {
    api: Arc<Api>,
    calls: Arc<Calls>,
}

/// Takes a call to its method, and the answer back. All of it is one layer: for each call, a layer copies all below it.
async fn pass(State(way): State<Way>, request: Request, next: Next) -> Response {
    let Way { api, calls } = way;
    let answer = async |request: Request| {
        let (mut head, body) = request.into_parts();
        match api.let_pass(&head).await {
            Ok(caller) => head.extensions.insert(caller),
            Err(status) => return status.into_http(),
        };
        remap_oversized(next.run(Request::from_parts(head, body)).await)
    };
    calls.measure(request, answer).await
}

async fn pass_and_hold(way: State<Way>, request: Request, next: Next) -> Response {
    unread::hold(pass(way, request, next).await)
}

/// Returns the pages for those who watch over this server.
fn watched_pages(api: Arc<Api>) -> Router {
    let metrics = |State(api): State<Arc<Api>>| async move {
        let page = api.metrics.page(&api.engine.status());
        metrics_page(page)
    };
    let vars = |State(api): State<Arc<Api>>| async move {
        json_page(StatusCode::OK, &vars::vars(&api.engine.status()))
    };
    health::pages()
        .route("/version", get(version))
        .route("/metrics", get(metrics))
        .route("/debug/vars", get(vars))
        .with_state(api)
}

fn metrics_page(page: String) -> Response {
    ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], page).into_response()
}

async fn hold(request: Request, next: Next) -> Response {
    unread::hold(next.run(request).await)
}

/// Adds the pages of a witness, and the JSON gateway: whoever asks for data hears whom to ask instead.
pub fn add_to_witness(router: Router, witness: Arc<Witness>) -> Routers {
    let asked = Arc::clone(&witness);
    let grpc = router.fallback(|| async move { asked.no_data().into_http::<axum::body::Body>() });
    let metrics = |State(witness): State<Arc<Witness>>| async move {
        let page = witness.metrics.page(&witness.status());
        metrics_page(page)
    };
    let vars = |State(witness): State<Arc<Witness>>| async move {
        json_page(StatusCode::OK, &vars::vars(&witness.status()))
    };
    let pages = health::witness_pages()
        .route("/version", get(version))
        .route("/metrics", get(metrics))
        .route("/debug/vars", get(vars))
        .fallback(no_page)
        .with_state(witness);
    Routers {
        gateway: gateway::routes(grpc.clone(), REFUSED_BYTES_MAX),
        grpc,
        pages,
        group: Router::new(),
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
    let text = format!("{} is not built yet", method.replace('/', "."));
    tonic::Status::unimplemented(text).into_http::<axum::body::Body>()
}

async fn no_page(request: Request) -> Response {
    let path = request.uri().path();
    let text = format!("no page {path} here: try /health, /metrics or /version, or speak gRPC\n");
    (StatusCode::NOT_FOUND, text).into_response()
}

/// Corrects the error for a message that is too large. tonic answers OUT_OF_RANGE, which clients take for a compacted
/// revision. etcd answers RESOURCE_EXHAUSTED.
fn remap_oversized(mut response: Response) -> Response {
    let headers = response.headers_mut();
    if headers.get("grpc-status").is_none_or(|code| code != "11") {
        return response;
    }
    let text = headers
        .get("grpc-message")
        .and_then(|text| text.to_str().ok())
        .unwrap_or_default();
    if !text.contains("decoded%20message%20length%20too%20large") {
        return response;
    }
    let text = text.replace("%20", " ");
    let mut numbers = text
        .split(|c: char| !c.is_ascii_digit())
        .filter(|part| !part.is_empty());
    let (found, limit) = (numbers.next().unwrap_or("?"), numbers.next().unwrap_or("?"));
    let text =
        format!("grpc:%20received%20message%20larger%20than%20max%20({found}%20vs.%20{limit})");
    if let Ok(text) = HeaderValue::try_from(text) {
        headers.insert("grpc-message", text);
    }
    headers.insert(
        "grpc-status",
        HeaderValue::from(Code::ResourceExhausted as i32),
    );
    response
}
