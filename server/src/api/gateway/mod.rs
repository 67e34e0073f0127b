//! The JSON gateway, which serves the API to HTTP-only clients. It has no service-specific code:
//! requests go through the same handler as gRPC requests, and messages are converted using the
//! `.proto` descriptors.

mod messages;
mod methods;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header, uri::PathAndQuery};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost_reflect::{DynamicMessage, MethodDescriptor};
use serde_json::{Value, json};
use tonic::client::Grpc;
use tonic::metadata::MetadataMap;
use tonic::{Code, Extensions, Status};

use super::Api;
use crate::port::connections::Connection;
use crate::port::handler::Handler;
use messages::{Codec, Messages, to_json};
pub use methods::all as all_methods;

#[derive(Clone)]
struct Gateway {
    services: Handler,
    api: Option<Arc<Api>>,
}

/// Returns the gateway's routes for `services`. `api` is `None` on a witness.
pub fn routes(services: Handler, api: Option<Arc<Api>>) -> Router {
    let mut router = Router::new();
    // Clients written for etcd 3.2 and 3.3 use the older prefixes.
    for version in ["v3", "v3beta", "v3alpha"] {
        router = router.route(&format!("/{version}/{{*name}}"), post(handle));
    }
    router.with_state(Gateway { services, api })
}

async fn handle(
    State(gateway): State<Gateway>,
    Path(name): Path<String>,
    request: Request,
) -> Response {
    let result = match methods::find(&name) {
        Some(Ok(method)) => gateway.call(&method, request).await,
        Some(Err(status)) => Err(status),
        None => Err(Status::not_found("Not Found")),
    };
    result.unwrap_or_else(|status| rejection(&status))
}

impl Gateway {
    async fn call(self, method: &MethodDescriptor, request: Request) -> Result<Response, Status> {
        let (head, body) = request.into_parts();
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let path = PathAndQuery::try_from(path).expect("method name should be a valid path");
        let metadata = metadata(&head.headers);
        let extensions = connection(&head.extensions);
        let origin = Connection::from_extensions(&extensions).origin;
        if let Some(api) = &self.api {
            // Authorize the request before parsing its body.
            api.authorize(&grpc_head(&path, &metadata, &extensions)).await?;
        }
        let mut messages =
            Messages { body: body.into_data_stream(), kind: method.input(), origin, api: self.api };
        // Parse the first message up front, so that an invalid request never reaches the service.
        let first = messages.next().await?;
        let has_more = method.is_client_streaming();
        // For a unary request, an empty body means a message with default fields.
        let first = first.or_else(|| (!has_more).then(Bytes::new));
        let rest = has_more.then_some(messages);
        let rest = stream::unfold(rest, |rest| async {
            let mut messages = rest?;
            let next = messages.next().await.ok()??;
            Some((next, Some(messages)))
        });
        let requests =
            tonic::Request::from_parts(metadata, extensions, stream::iter(first).chain(rest));
        let codec = Codec(method.output());
        let mut client = Grpc::new(self.services).max_decoding_message_size(usize::MAX);
        if method.is_server_streaming() {
            let mut responses = client.streaming(requests, path, codec).await?.into_inner();
            // As in etcd, an error determines the HTTP status if no message precedes it.
            let first = responses.next().await;
            let error = first.as_ref().and_then(|response| response.as_ref().err());
            let code = error.map_or(StatusCode::OK, |status| http_status(status.code()));
            let responses = stream::iter(first).chain(responses);
            let lines = responses.map(|response| Ok::<_, !>(line(response)));
            return Ok(json_response(code, Body::from_stream(lines)));
        }
        let response = client.client_streaming(requests, path, codec).await?;
        let (_, message, extensions) = response.into_parts();
        let mut response = json_response(StatusCode::OK, to_json(&message));
        // The extensions include the memory permit, which must be held until the response has been
        // read.
        *response.extensions_mut() = extensions;
        Ok(response)
    }
}

/// Builds the request head as the gRPC services will see it.
fn grpc_head(path: &PathAndQuery, metadata: &MetadataMap, extensions: &Extensions) -> Parts {
    let (mut head, ()) = Request::new(()).into_parts();
    head.uri = path.clone().into();
    head.headers = metadata.clone().into_headers();
    head.extensions = extensions.clone();
    head
}

/// Builds the gRPC metadata, which contains only the token from `/v3/auth/authenticate`, if
/// present.
fn metadata(headers: &HeaderMap) -> MetadataMap {
    let mut metadata = HeaderMap::new();
    if let Some(token) = headers.get(header::AUTHORIZATION) {
        metadata.insert(header::AUTHORIZATION, token.clone());
    }
    MetadataMap::from_headers(metadata)
}

/// Returns the connection information passed to the services. As in etcd, client certificates do
/// not authenticate users through the gateway.
fn connection(extensions: &Extensions) -> Extensions {
    let mut forwarded = Extensions::new();
    if let Some(connection) = extensions.get::<Connection>() {
        forwarded.insert(Connection { common_name: None, ..connection.clone() });
    }
    forwarded
}

/// Formats one line of a streaming response.
fn line(result: Result<DynamicMessage, Status>) -> Bytes {
    let (name, value) = match result {
        Ok(message) => ("result", to_json(&message)),
        Err(status) => ("error", stream_error(&status).to_string().into()),
    };
    [&b"{\""[..], name.as_bytes(), b"\":", &value, b"}\n"].concat().into()
}

fn stream_error(status: &Status) -> Value {
    let http = http_status(status.code());
    json!({
        "grpc_code": status.code() as i32,
        "http_code": http.as_u16(),
        "message": status.message(),
        "http_status": http.canonical_reason(),
    })
}

/// Builds the response for a failed request.
fn rejection(status: &Status) -> Response {
    let text = status.message();
    let body = json!({"error": text, "message": text, "code": status.code() as i32});
    json_response(http_status(status.code()), body.to_string())
}

fn json_response(code: StatusCode, body: impl Into<Body>) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/json")];
    (code, headers, body.into()).into_response()
}

/// Maps a gRPC status code to an HTTP status, following google.api.http.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
