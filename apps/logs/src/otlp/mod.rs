//! The OpenTelemetry ingestion endpoint: OTLP over HTTP, as JSON or protobuf.

mod lines;
mod messages;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use prost::Message;

use self::messages::{ExportRequest, ExportResponse, PartialSuccess};
use crate::body::{self, BODY_BYTES_MAX, header_value};
use crate::error::HttpError;
use crate::service::Service;
use crate::store::store;
use crate::tenant::Tenant;
use crate::text::lossy_json;

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/x-protobuf";

/// Stores the lines of an export request. Rejected lines are reported as a partial success, which
/// the exporter logs.
pub async fn export(
    State(service): State<Arc<Service>>,
    tenant: Tenant,
    mut headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpError> {
    let mut permit = service.memory.permit();
    let body = body::read(&mut headers, body, BODY_BYTES_MAX, &mut permit).await?;
    let format = Format::from_headers(&headers)?;
    let now = service.time();
    let parse = move |body: &[u8]| lines::streams(format.decode(body)?, now);
    let rejection = store(&service, tenant, body, permit, parse).await?;
    let partial_success = rejection.map(|rejection| PartialSuccess {
        rejected_log_records: rejection.count() as i64,
        error_message: rejection.to_string(),
    });
    Ok(format.encode(ExportResponse { partial_success }))
}

/// The encoding of a request and its response.
#[derive(Clone, Copy, Debug)]
enum Format {
    Json,
    Protobuf,
}

impl Format {
    fn from_headers(headers: &HeaderMap) -> Result<Self, HttpError> {
        let unknown = |reason| Err(HttpError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason));
        // `body::read` removes the header if it has decompressed the body.
        let encoding = header_value(headers, header::CONTENT_ENCODING)?;
        if !["", "identity"].contains(&encoding) {
            return unknown(format!(
                "unsupported content encoding {encoding:?}; use gzip or deflate"
            ));
        }
        match header_value(headers, header::CONTENT_TYPE)? {
            json if json.starts_with(JSON) => Ok(Self::Json),
            protobuf if protobuf.starts_with(PROTOBUF) => Ok(Self::Protobuf),
            other => unknown(format!(
                "unsupported content type {other:?}; use {JSON} or {PROTOBUF}"
            )),
        }
    }

    fn decode(self, body: &[u8]) -> Result<ExportRequest, HttpError> {
        match self {
            Self::Json => serde_json::from_str(&lossy_json(body)).map_err(HttpError::bad_request),
            Self::Protobuf => ExportRequest::decode(body).map_err(HttpError::bad_request),
        }
    }

    fn encode(self, response: ExportResponse) -> Response {
        match self {
            Self::Json => Json(response).into_response(),
            Self::Protobuf => {
                ([(header::CONTENT_TYPE, PROTOBUF)], response.encode_to_vec()).into_response()
            }
        }
    }
}
