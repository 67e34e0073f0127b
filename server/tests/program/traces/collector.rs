//! An in-memory trace collector.

use std::sync::Arc;

use littleraft_test_support::eventually_async;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use tonic::transport::server::{Server, TcpIncoming};
use tonic::{Request, Response, Status};

/// The collected spans, each extended with its sender's resource attributes.
#[derive(Clone, Default)]
pub struct Collector(Arc<Mutex<Vec<Span>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let mut spans = self.0.lock();
        for sent in request.into_inner().resource_spans {
            let sender = sent.resource.unwrap_or_default().attributes;
            for mut span in sent.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                span.attributes.extend(sender.clone());
                spans.push(span);
            }
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    /// Starts listening on `port`, or on any port if it is 0. Returns the collector and the server
    /// flag that points to it.
    pub fn start(port: u16) -> (Self, String) {
        let incoming =
            TcpIncoming::bind(([127, 0, 0, 1], port).into()).expect("port should be free");
        let address = incoming.local_addr().expect("listener should have an address");
        let collector = Self::default();
        let service = TraceServiceServer::new(collector.clone());
        tokio::spawn(Server::builder().serve_with_incoming(service, incoming));
        (collector, format!("--distributed-tracing-address={address}"))
    }

    pub fn spans(&self) -> Vec<Span> {
        self.0.lock().clone()
    }

    /// Waits for the request span in `trace`.
    pub async fn request_span(&self, trace: u128) -> Span {
        let is_request =
            |span: &Span| span.trace_id == trace.to_be_bytes() && span.name.contains('/');
        eventually_async(async || self.spans().into_iter().find(is_request).ok_or("no span")).await
    }
}

/// Returns an attribute as text.
pub fn attribute(span: &Span, key: &str) -> Option<String> {
    let KeyValue { value, .. } = span.attributes.iter().find(|attribute| attribute.key == key)?;
    match value.clone()?.value? {
        Value::StringValue(text) => Some(text),
        _ => None,
    }
}
