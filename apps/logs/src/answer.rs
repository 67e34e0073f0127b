//! Answers to HTTP requests that fail.

use std::fmt::Display;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use crate::logs::SelectError;

/// A request that is not carried out, and why.
#[derive(Debug)]
pub struct Refused(StatusCode, String);

impl Refused {
    /// The client gets this status.
    pub fn new(status: StatusCode, reason: impl Display) -> Self {
        Self(status, reason.to_string())
    }

    /// The client must ask for something else.
    pub fn bad(reason: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, reason)
    }

    /// The client must send less at once.
    pub fn too_large(reason: impl Display) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, reason)
    }

    /// The client can send the same again.
    pub fn unavailable(reason: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, reason)
    }
}

impl From<SelectError> for Refused {
    fn from(error: SelectError) -> Self {
        match error {
            SelectError::TooLarge => Self::bad(error),
            SelectError::File(_) | SelectError::Left => Self::unavailable(error),
        }
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        (self.0, self.1 + "\n").into_response()
    }
}
