//! Converts failures to HTTP responses.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use crate::failure::Failure;
use crate::statements::hrana::error;

/// Marks the response to a request that had no effect because this replica is no longer the leader.
#[derive(Clone)]
pub struct NotExecuted;

/// Returns an HTTP-level error, as opposed to the error of one statement.
pub fn reject(status: StatusCode, failure: Failure) -> Response {
    (status, Json(error(failure))).into_response()
}

/// Returns the HTTP status for an error code.
pub fn status_of(code: &str) -> StatusCode {
    match code {
        "AUTH_REJECTED" => StatusCode::UNAUTHORIZED,
        "NAMESPACE_NOT_FOUND" => StatusCode::NOT_FOUND,
        "OUTCOME_UNKNOWN" => StatusCode::BAD_GATEWAY,
        "NO_LEADER" | "LEADER_FAILED" | "SQLITE_BUSY" | "DATABASE_CORRUPT" => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        _ => StatusCode::BAD_REQUEST,
    }
}

/// Converts the failure of a whole request.
impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let is_leaderless = self.code == "NO_LEADER";
        let mut response = reject(status_of(self.code), self);
        if is_leaderless {
            response.extensions_mut().insert(NotExecuted);
        }
        response
    }
}
