//! HTTP error responses.

use std::fmt::Display;

use apps_common::Isolated;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use thiserror::Error;

use crate::compute::EvalError;
use crate::logs::SelectError;

/// An error response with a status and a message.
#[derive(Debug, Error)]
#[error("{message}")]
pub struct HttpError {
    status: StatusCode,
    message: String,
}

impl HttpError {
    /// Creates an error response with the given status.
    pub fn new(status: StatusCode, reason: impl Display) -> Self {
        Self {
            status,
            message: reason.to_string(),
        }
    }

    /// Creates a 400 response for an invalid request.
    pub fn bad_request(reason: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, reason)
    }

    /// Creates a 413 response for a request that is too large.
    pub fn too_large(reason: impl Display) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, reason)
    }

    /// Creates a 503 response, after which the client can retry.
    pub fn unavailable(reason: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, reason)
    }
}

impl From<Isolated> for HttpError {
    fn from(error: Isolated) -> Self {
        Self::unavailable(error)
    }
}

impl From<SelectError> for HttpError {
    fn from(error: SelectError) -> Self {
        match error {
            SelectError::TooLarge => Self::bad_request(error),
            SelectError::File(_) | SelectError::Canceled => Self::unavailable(error),
        }
    }
}

impl From<EvalError> for HttpError {
    fn from(error: EvalError) -> Self {
        match error {
            EvalError::Select(error) => error.into(),
            EvalError::Limit(_) | EvalError::Pipeline(..) => Self::bad_request(error),
        }
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        (self.status, self.message + "\n").into_response()
    }
}
