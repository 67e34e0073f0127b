//! Records request counts, latencies and sizes, and starts and ends the span of each traced
//! request.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use axum::body::Body;
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::response::Response;
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use prometheus::{Histogram, IntCounter};
use prost_reflect::MethodDescriptor;
use tonic::Status;

use super::gateway;
use crate::metrics::RequestMetrics;
use crate::traces::{RequestSpan, Traces};

/// The gRPC status code names as spelled in Go, indexed by code.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
const CANCELED: usize = 1;
const UNKNOWN: usize = 2;

/// The counters of all methods.
pub struct MethodCounters {
    methods: HashMap<String, Arc<Method>>,
    received: IntCounter,
    sent: IntCounter,
    traces: Option<Traces>,
}

struct Method {
    started: IntCounter,
    /// Indexed by status code.
    handled: [IntCounter; 17],
    seconds: Option<Histogram>,
}

impl MethodCounters {
    /// Creates all counters at zero, so that Prometheus registers the first request as an increase.
    pub fn new(metrics: &RequestMetrics, traces: Option<Traces>) -> Self {
        let methods = gateway::all_methods().map(|method| {
            let service = method.parent_service().full_name().to_owned();
            let labels = [kind(&method), &service, method.name()];
            let handled = CODES.map(|code| {
                let [kind, service, method] = labels;
                metrics.handled.with_label_values(&[kind, service, method, code])
            });
            let seconds = metrics.seconds.as_ref();
            let counters = Method {
                started: metrics.started.with_label_values(&labels),
                handled,
                seconds: seconds.map(|histograms| histograms.with_label_values(&labels)),
            };
            (format!("/{service}/{}", method.name()), Arc::new(counters))
        });
        Self {
            methods: methods.collect(),
            received: metrics.received.clone(),
            sent: metrics.sent.clone(),
            traces,
        }
    }

    /// Runs the handler `handle` and records metrics for the request.
    pub async fn measure<F: Future<Output = Result<Response, Status>>>(
        &self,
        request: Request,
        handle: impl FnOnce(Request) -> F,
    ) -> Response {
        let Some(method) = self.methods.get(request.uri().path()) else {
            return handle(request).await.unwrap_or_else(Status::into_http);
        };
        method.started.inc();
        let name = request.uri().path().trim_start_matches('/');
        let traces = self.traces.as_ref();
        let mut record = RequestRecord {
            method: Arc::clone(method),
            started_at: Instant::now(),
            code: CANCELED,
            span: traces.and_then(|tracer| tracer.start_span(name, request.headers())),
        };
        let request = request.map(|body| counted(body, &self.received, None));
        let response = handle(request).await.unwrap_or_else(Status::into_http);
        record.record_status(response.headers());
        response.map(|body| counted(body, &self.sent, Some(record)))
    }
}

fn kind(method: &MethodDescriptor) -> &'static str {
    match (method.is_client_streaming(), method.is_server_streaming()) {
        (false, false) => "unary",
        (true, false) => "client_stream",
        (false, true) => "server_stream",
        (true, true) => "bidi_stream",
    }
}

/// An in-flight request. It is counted as handled when dropped.
struct RequestRecord {
    method: Arc<Method>,
    started_at: Instant,
    /// The status code. Defaults to `Canceled`, for requests that are dropped before the response
    /// completes.
    code: usize,
    span: Option<RequestSpan>,
}

impl RequestRecord {
    fn record_status(&mut self, headers: &HeaderMap) {
        if let Some(code) = headers.get("grpc-status") {
            let code = code.to_str().ok().and_then(|code| code.parse().ok());
            self.code = code.filter(|code| *code < CODES.len()).unwrap_or(UNKNOWN);
        }
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        self.method.handled[self.code].inc();
        if let Some(span) = &mut self.span {
            span.end(self.code);
        }
        if let Some(seconds) = &self.method.seconds {
            seconds.observe(self.started_at.elapsed().as_secs_f64());
        }
    }
}

fn counted(body: Body, bytes: &IntCounter, record: Option<RequestRecord>) -> Body {
    let bytes = bytes.clone();
    Body::new(CountingBody { body, bytes, record })
}

/// A body that counts its bytes. A response body also records the request's status code.
struct CountingBody {
    body: Body,
    bytes: IntCounter,
    record: Option<RequestRecord>,
}

impl HttpBody for CountingBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            if let Some(data) = frame.data_ref() {
                self.bytes.inc_by(data.len() as u64);
            }
            if let (Some(trailers), Some(record)) = (frame.trailers_ref(), &mut self.record) {
                record.record_status(trailers);
            }
        }
        Poll::Ready(frame)
    }

    // Forwarded so that a response without a message ends with its headers frame.
    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
