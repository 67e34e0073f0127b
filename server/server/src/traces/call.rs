//! The span of a call, and how the code that answers the call finds it.

use axum::http::HeaderMap;
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{Span, SpanKind, Status, TraceContextExt, Tracer};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracer;
use tonic::Code;

/// The longest `traceparent` or `tracestate` that is read, as the W3C suggests. Each span that waits for the collector keeps the state.
const HEADER_BYTES_MAX: usize = 512;

/// The names of gRPC's codes, by number, as OpenTelemetry writes them.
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
/// The codes that mark a span as failed, as in etcd. The others are the client's fault.
const FAILURES: [Code; 6] = [
    Code::Unknown,
    Code::DeadlineExceeded,
    Code::Unimplemented,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
];

tokio::task_local! {
    /// The traced call that this task answers.
    static CURRENT: CallSpan;
}

/// The span of a call that is among the samples.
#[derive(Clone)]
pub(crate) struct CallSpan {
    pub(super) tracer: SdkTracer,
    /// It holds the span.
    pub(super) context: Context,
}

impl CallSpan {
    pub(super) fn begin(tracer: &SdkTracer, method: &str, headers: &HeaderMap) -> Option<Self> {
        let client = TraceContextPropagator::new().extract(&Headers(headers));
        let builder = tracer.span_builder(method.to_owned());
        let mut span = tracer.build_with_context(builder.with_kind(SpanKind::Server), &client);
        span.is_recording().then(|| {
            span.set_attribute(KeyValue::new("rpc.system.name", "grpc"));
            span.set_attribute(KeyValue::new("rpc.method", method.to_owned()));
            let (tracer, context) = (tracer.clone(), client.with_span(span));
            Self { tracer, context }
        })
    }

    /// Returns the call that this task answers, if it is traced.
    pub(super) fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Does work for this call. Its writes become children of this span.
    pub(crate) fn over<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// Ends the span with this code of gRPC.
    pub(crate) fn end(&self, code: usize) {
        let (span, name) = (self.context.span(), CODES.get(code).unwrap_or(&"UNKNOWN"));
        span.set_attribute(KeyValue::new("rpc.response.status_code", *name));
        if FAILURES.iter().any(|failure| *failure as usize == code) {
            span.set_status(Status::error(*name));
        }
        span.end();
    }
}

/// Makes work a part of the call that this task answers, also if another task does it.
pub(crate) fn in_this_call<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let call = CallSpan::current();
    async move {
        match call {
            Some(call) => call.over(work).await,
            None => work.await,
        }
    }
}

/// The metadata of a call, as OpenTelemetry reads it.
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
