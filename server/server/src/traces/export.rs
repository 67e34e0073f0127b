//! The way of spans to the collector. OpenTelemetry's library sends them, and this file bounds its time and reports its failures.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use opentelemetry_otlp::{ExporterBuildError, RetryPolicy, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use tokio::runtime::Handle;
use tonic::transport::{Endpoint, Uri};

/// Time that the collector gets for a batch of spans.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Sends batches of spans. A batch that fails is lost.
#[derive(Debug)]
pub(super) struct Exporter {
    otlp: Arc<opentelemetry_otlp::SpanExporter>,
    collector: Uri,
    /// The library exports on a thread of its own, which has no timers.
    runtime: Handle,
    warned: Mutex<Option<Instant>>,
}

impl Exporter {
    /// It connects when there are spans, and again after each failure.
    pub(super) fn new(collector: Uri) -> Result<Self, ExporterBuildError> {
        let endpoint = Endpoint::from(collector.clone()).connect_timeout(TIMEOUT);
        let otlp = opentelemetry_otlp::SpanExporter::builder()
            .with_tonic()
            .with_channel(endpoint.connect_lazy())
            // The stop would wait for the attempts.
            .with_retry_policy(RetryPolicy::disabled());
        Ok(Self {
            otlp: Arc::new(otlp.build()?),
            collector,
            runtime: Handle::current(),
            warned: Mutex::default(),
        })
    }

    fn warn(&self, error: &OTelSdkError) {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            let collector = &self.collector;
            tracing::warn!(
                "traces are lost, because the collector doesn't take them: {error}; start it at {collector}, or correct \
                 --distributed-tracing-address"
            );
        }
    }
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let otlp = Arc::clone(&self.otlp);
        let send = async move { tokio::time::timeout(TIMEOUT, otlp.export(batch)).await };
        let Ok(sent) = self.runtime.spawn(send).await else {
            return Err(OTelSdkError::AlreadyShutdown);
        };
        let sent = sent.unwrap_or(Err(OTelSdkError::Timeout(TIMEOUT)));
        sent.inspect_err(|error| self.warn(error))
    }

    fn set_resource(&mut self, resource: &Resource) {
        let otlp = Arc::get_mut(&mut self.otlp).expect("it is set before the first batch");
        otlp.set_resource(resource);
    }
}
