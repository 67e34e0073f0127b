//! The API of a member that is starting, or has closed its store for a repair or a pause.

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use littleraft::status::Status as ReplicaStatus;
use serde_json::json;
use tonic::{Code, Status};

use super::health::{health_response, repair_wait_reason};
use super::http::json_response;
use crate::node::is_paused;
use crate::port::http::is_grpc;

/// Returns a router that reports the member as alive but unhealthy, and rejects all other requests
/// as unavailable, so that clients fail over.
pub fn router(reason: impl Fn() -> String + Clone + Send + Sync + 'static) -> Router {
    Router::new().fallback(move |request: Request| async move {
        let mut response = respond(&request, &reason());
        // Close the connection, so that the next request can reach the full API.
        if request.version() < Version::HTTP_2 {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        response
    })
}

/// Returns the [`router`] that reports the state of a repair or a pause.
pub fn store_closed(status: impl Fn() -> ReplicaStatus + Clone + Send + Sync + 'static) -> Router {
    router(move || match status() {
        status if is_paused(&status) => {
            "the member is paused, because its state has diverged".into()
        }
        status => repair_wait_reason(&status).unwrap_or_else(|| "repair in progress".into()),
    })
}

fn respond(request: &Request, reason: &str) -> Response {
    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    match request.uri().path() {
        _ if is_grpc(request) => Status::unavailable(reason).into_http(),
        "/health" => health_response(reason),
        path if path.starts_with("/livez") => "ok\n".into_response(),
        path if path.starts_with("/v3") => {
            let code = i32::from(Code::Unavailable);
            json_response(unavailable, &json!({"code": code, "message": reason}))
        }
        _ => (unavailable, format!("{reason}\n")).into_response(),
    }
}
