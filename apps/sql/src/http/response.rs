//! Converts failures to HTTP responses.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use crate::codes;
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
        codes::AUTH_REJECTED => StatusCode::UNAUTHORIZED,
        codes::NAMESPACE_NOT_FOUND => StatusCode::NOT_FOUND,
        codes::OUTCOME_UNKNOWN => StatusCode::BAD_GATEWAY,
        codes::NO_LEADER | codes::LEADER_FAILED | codes::SQLITE_BUSY | codes::DATABASE_CORRUPT => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        _ => StatusCode::BAD_REQUEST,
    }
}

/// Converts the failure of a whole request.
impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let is_leaderless = self.code == codes::NO_LEADER;
        let mut response = reject(status_of(self.code), self);
        if is_leaderless {
            response.extensions_mut().insert(NotExecuted);
        }
        response
    }
}
