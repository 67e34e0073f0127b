//! Version 1 of Hrana over HTTP, in which a request is a pipeline with one entry.
//!
//! Statements and results are passed through as JSON text, because a result can contain numbers
//! such as `1e999`.

use axum::Json;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::Uri;
use axum::http::header::CONTENT_LENGTH;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use libsql_hrana::proto::Error;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::failure::Failure;
use crate::http::hrana::parse;
use crate::http::response::status_of;

/// The body of both a version 1 request and a pipeline entry.
#[derive(Deserialize, Serialize)]
struct Entry {
    #[serde(skip_deserializing)]
    r#type: String,
    stmt: Option<Box<RawValue>>,
    batch: Option<Box<RawValue>>,
}

/// The response to a pipeline that consists of one entry and a `close`.
#[derive(Deserialize)]
struct PipelineResponse {
    results: (EntryResult, IgnoredAny),
}

#[derive(Deserialize)]
struct EntryResult {
    response: Option<Success>,
    error: Option<Error>,
}

#[derive(Deserialize, Serialize)]
struct Success {
    result: Box<RawValue>,
}

/// Middleware that runs a request for `/v1/execute` or `/v1/batch` as a pipeline.
pub async fn as_pipeline(request: Request, next: Next) -> Result<Response, Failure> {
    let (mut parts, body) = request.into_parts();
    let entry = Entry {
        r#type: parts.uri.path().replace("/v1/", ""),
        ..parse(&buffered(body).await)?
    };
    let entry = serde_json::to_string(&entry).expect("entry should serialize");
    let pipeline = format!(r#"{{"requests":[{entry},{{"type":"close"}}]}}"#);
    parts.uri = Uri::from_static("/v2/pipeline");
    parts.headers.remove(CONTENT_LENGTH);
    let response = next.run(Request::from_parts(parts, pipeline.into())).await;
    if !response.status().is_success() {
        return Ok(response);
    }
    let body = buffered(response.into_body()).await;
    let pipeline: PipelineResponse =
        serde_json::from_slice(&body).map_err(Failure::outcome_unknown)?;
    let (EntryResult { response, error }, _) = pipeline.results;
    Ok(match error {
        Some(error) => (status_of(&error.code), Json(error)).into_response(),
        None => Json(response).into_response(),
    })
}

async fn buffered(body: Body) -> Bytes {
    let bytes = to_bytes(body, usize::MAX).await;
    bytes.expect("body should already be in memory")
}
