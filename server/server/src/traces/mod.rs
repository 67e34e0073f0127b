//! Traces of calls, for a collector of OpenTelemetry. Each call is a span, named as in etcd. The stages of a write are its children.

mod call;
mod export;
mod stages;

use std::time::Duration;

use axum::http::HeaderMap;
use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider};

use crate::config::TraceConfig;
pub(crate) use call::{CallSpan, in_this_call};
use export::Exporter;
pub(crate) use stages::propose;

/// Time that the collector gets for the last spans when the server stops.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// Makes spans, and sends them to the collector.
#[derive(Clone)]
pub struct Traces {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

impl Traces {
    /// Starts to send spans on this runtime. If that can't be done, the log says why, and the server goes on without traces.
    pub(crate) fn start(config: &TraceConfig) -> Option<Self> {
        let exporter = Exporter::new(config.collector.clone()).inspect_err(|error| {
            tracing::error!("no traces are sent: {error}; correct the variables that begin with OTEL_, and restart the server");
        });
        let instance = config.instance.clone();
        let resource = Resource::builder()
            .with_service_name(config.service.clone())
            .with_attributes(instance.map(|id| KeyValue::new("service.instance.id", id)));
        let own_choice = Sampler::TraceIdRatioBased(config.share);
        // Its queue has a bound, and drops the spans that don't fit. So no call waits for the collector.
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter.ok()?)
            .with_sampler(Sampler::ParentBased(Box::new(own_choice)))
            .with_resource(resource.build())
            .build();
        let tracer = provider.tracer("little-raft");
        Some(Self { provider, tracer })
    }

    /// Begins the span of a call to this method, like `etcdserverpb.KV/Put`, if the call is among the samples.
    pub(crate) fn begin(&self, method: &str, headers: &HeaderMap) -> Option<CallSpan> {
        CallSpan::begin(&self.tracer, method, headers)
    }

    /// Sends the spans that wait, if the collector takes them soon.
    pub(crate) async fn stop(&self) {
        let provider = self.provider.clone();
        let stop = move || provider.shutdown_with_timeout(STOP_TIMEOUT);
        // Spans that are lost are no failure of the server.
        drop(tokio::task::spawn_blocking(stop).await);
    }
}
