//! Rejects the parameters and headers that change Loki's response but are not implemented. All
//! other unknown ones are ignored, as in Loki.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::ACCEPT;

use crate::error::HttpError;

const HEADERS: [&str; 2] = ["x-loki-query-limits", "x-loki-backfill-shard"];
const FORMATS: [&str; 2] = [
    "application/vnd.apache.parquet",
    "application/vnd.google.protobuf",
];

/// Checks one parameter of a query.
///
/// # Errors
/// Returns an error if the parameter is not supported.
pub fn check_parameter(name: &str, value: &str) -> Result<(), HttpError> {
    match (name, value) {
        (_, "") | ("interval" | "delay_for", "0" | "0s") => Ok(()),
        ("interval" | "delay_for" | "regexp" | "shards", _) => Err(HttpError::bad_request(
            format!("the parameter {name:?} is not supported"),
        )),
        _ => Ok(()),
    }
}

/// Middleware that checks the headers of a request.
pub async fn check_headers(request: Request) -> Result<Request, HttpError> {
    let headers = request.headers();
    if let Some(name) = HEADERS.iter().find(|name| headers.contains_key(**name)) {
        let reason = format!("the header {name:?} is not supported");
        return Err(HttpError::bad_request(reason));
    }
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    if let Some(format) = accept.filter(|format| FORMATS.contains(format)) {
        let reason = format!("the response format {format:?} is not supported; use JSON");
        return Err(HttpError::new(StatusCode::NOT_ACCEPTABLE, reason));
    }
    Ok(request)
}
