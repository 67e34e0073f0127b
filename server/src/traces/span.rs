//! The span of a request.

use axum::http::HeaderMap;
use opentelemetry::KeyValue;
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{Span, SpanKind, Status, Tracer};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{self as sdk, SdkTracer};
use tonic::Code;

/// The maximum accepted length of `traceparent` or `tracestate`, as the W3C recommends. A limit is
/// needed because every queued span holds a copy of the trace state.
const HEADER_BYTES_MAX: usize = 512;

/// The gRPC status code names as spelled by OpenTelemetry, indexed by code.
const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];
/// The status codes that mark a span as failed, as in etcd. All other error codes indicate client
/// errors.
const FAILURES: [Code; 6] = [
    Code::Unknown,
    Code::DeadlineExceeded,
    Code::Unimplemented,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
];

/// The span of a sampled request.
pub(crate) struct RequestSpan(sdk::Span);

impl RequestSpan {
    pub(super) fn start(tracer: &SdkTracer, method: &str, headers: &HeaderMap) -> Option<Self> {
        let client = TraceContextPropagator::new().extract(&Headers(headers));
        let builder = tracer.span_builder(method.to_owned());
        let mut span = tracer.build_with_context(builder.with_kind(SpanKind::Server), &client);
        span.is_recording().then(|| {
            span.set_attribute(KeyValue::new("rpc.system.name", "grpc"));
            span.set_attribute(KeyValue::new("rpc.method", method.to_owned()));
            Self(span)
        })
    }

    /// Ends the span with a gRPC status code.
    pub(crate) fn end(&mut self, code: usize) {
        let span = &mut self.0;
        let name = CODES.get(code).unwrap_or(&"UNKNOWN");
        span.set_attribute(KeyValue::new("rpc.response.status_code", *name));
        if FAILURES.iter().any(|failure| *failure as usize == code) {
            span.set_status(Status::error(*name));
        }
        span.end();
    }
}

/// Adapts request headers for OpenTelemetry's propagator.
struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        let value = self.0.get(key).filter(|header| header.len() <= HEADER_BYTES_MAX);
        value?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(|key| key.as_str()).collect()
    }
}
