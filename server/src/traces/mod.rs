//! OpenTelemetry tracing. Each request is a span, named as in etcd.

mod export;
mod span;

use std::time::Duration;

use axum::http::HeaderMap;
use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider};

use crate::config::TraceConfig;
use export::Exporter;
pub(crate) use span::RequestSpan;

/// The timeout for exporting the remaining spans at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// Creates spans and exports them to the collector.
#[derive(Clone)]
pub struct Traces {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

impl Traces {
    /// Starts exporting spans on the current runtime. On failure, logs the error and returns
    /// `None`, so that the server runs without tracing.
    pub(crate) fn start(config: &TraceConfig) -> Option<Self> {
        let exporter = Exporter::new(config.collector.clone()).inspect_err(|error| {
            tracing::error!(
                "tracing is disabled: {error}; correct the OTEL_* environment variables and \
                 restart the server"
            );
        });
        let instance = config.instance.clone();
        let resource = Resource::builder()
            .with_service_name(config.service.clone())
            .with_attributes(instance.map(|id| KeyValue::new("service.instance.id", id)));
        let ratio_sampler = Sampler::TraceIdRatioBased(config.sampling_ratio);
        // The batch queue is bounded and drops spans when full, so requests never wait for the
        // collector.
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter.ok()?)
            .with_sampler(Sampler::ParentBased(Box::new(ratio_sampler)))
            .with_resource(resource.build())
            .build();
        let tracer = provider.tracer("little-raft");
        Some(Self { provider, tracer })
    }

    /// Starts a span for a request to `method`, such as `etcdserverpb.KV/Put`, if the request is
    /// sampled.
    pub(crate) fn start_span(&self, method: &str, headers: &HeaderMap) -> Option<RequestSpan> {
        RequestSpan::start(&self.tracer, method, headers)
    }

    /// Flushes the queued spans, with a short timeout.
    pub(crate) async fn stop(&self) {
        let provider = self.provider.clone();
        let stop = move || provider.shutdown_with_timeout(STOP_TIMEOUT);
        // Losing spans is not a server failure.
        drop(tokio::task::spawn_blocking(stop).await);
    }
}
