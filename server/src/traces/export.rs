//! Wraps OpenTelemetry's span exporter to add a timeout and report failures.

use std::sync::Arc;
use std::time::{Duration, Instant};

use opentelemetry_otlp::{ExporterBuildError, RetryPolicy, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tonic::transport::{Endpoint, Uri};

/// The timeout for exporting one batch of spans.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum interval between warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Exports batches of spans. A failed batch is dropped.
#[derive(Debug)]
pub(super) struct Exporter {
    otlp: Arc<opentelemetry_otlp::SpanExporter>,
    collector: Uri,
    /// The runtime on which exports run. The SDK calls the exporter on its own thread, where tokio
    /// timers are unavailable.
    runtime: Handle,
    warned: Mutex<Option<Instant>>,
}

impl Exporter {
    /// Creates an exporter that connects lazily and reconnects after each failure.
    pub(super) fn new(collector: Uri) -> Result<Self, ExporterBuildError> {
        let endpoint = Endpoint::from(collector.clone()).connect_timeout(TIMEOUT);
        let otlp = opentelemetry_otlp::SpanExporter::builder()
            .with_tonic()
            .with_channel(endpoint.connect_lazy())
            // Retries would delay shutdown.
            .with_retry_policy(RetryPolicy::disabled());
        Ok(Self {
            otlp: Arc::new(otlp.build()?),
            collector,
            runtime: Handle::current(),
            warned: Mutex::default(),
        })
    }

    fn warn(&self, error: &OTelSdkError) {
        let mut warned = self.warned.lock();
        if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            let collector = &self.collector;
            tracing::warn!(
                "dropping traces because the export failed: {error}; start the collector at \
                 {collector}, or correct --distributed-tracing-address"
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
        let otlp =
            Arc::get_mut(&mut self.otlp).expect("resource should be set before the first export");
        otlp.set_resource(resource);
    }
}
