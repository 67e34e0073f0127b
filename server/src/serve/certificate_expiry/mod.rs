//! Certificate expiry monitoring: a metric for each certificate, and warnings ahead of expiry.
//!
//! Operators may replace the certificate files while the server is running, so the files are reread
//! on every metrics scrape, and once a minute to check whether a warning is due.

mod warnings;

use std::time::Duration;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};
use time::OffsetDateTime;
use x509_parser::parse_x509_certificate;

use crate::config::{CertificateSource, Config};
use crate::metrics::Metrics;
use warnings::Warnings;

/// The interval between expiry checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A certificate and its expiry time.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Expiry {
    subject: String,
    /// The serial number, which distinguishes a renewed CA certificate from its predecessor with
    /// the same subject.
    serial: String,
    at: OffsetDateTime,
}

/// Registers the metric and spawns the tasks that log warnings.
pub(super) fn watch(config: &Config, metrics: &Metrics) {
    let sources = &config.certificates_in_use;
    metrics.add_collector(ExpiryCollector { sources: sources.clone(), empty: gauges() });
    for source in sources {
        tokio::spawn(warn_before_expiry(source.clone()));
    }
}

async fn warn_before_expiry(source: CertificateSource) {
    let mut warnings = Warnings::default();
    loop {
        let read = source.clone();
        let expiries = match tokio::task::spawn_blocking(move || expiries(&read)).await {
            Ok(expiries) => expiries,
            // The runtime is shutting down.
            Err(error) if error.is_cancelled() => return,
            Err(error) => {
                tracing::error!("cannot check the expiry of {}: {error}", source.flag);
                Vec::new()
            }
        };
        let now = OffsetDateTime::now_utc();
        if let Some(warning) = warnings.due(&source, &expiries, now) {
            tracing::warn!("{warning}");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn expiries(source: &CertificateSource) -> Vec<Expiry> {
    let expiry = |der: &[u8]| {
        let (_, certificate) = parse_x509_certificate(der)
            // This is not a warning, because it would be repeated on every scrape.
            .inspect_err(|error| tracing::debug!("invalid certificate in {}: {error}", source.flag))
            .ok()?;
        Some(Expiry {
            subject: certificate.subject().to_string(),
            serial: certificate.raw_serial_as_string(),
            at: certificate.validity().not_after.to_datetime(),
        })
    };
    source.read().iter().filter_map(|der| expiry(der)).collect()
}

/// Creates new gauges for every scrape, so that a replaced certificate leaves no stale series.
struct ExpiryCollector {
    sources: Vec<CertificateSource>,
    /// Used only to describe the metric to the registry.
    empty: IntGaugeVec,
}

impl Collector for ExpiryCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.empty.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let gauges = gauges();
        for source in &self.sources {
            let file = source.file.as_ref().map(|path| path.to_string_lossy());
            for expiry in expiries(source) {
                // Omit the serial number of a generated certificate. It changes on every scrape, so
                // including it would create a new series each time.
                let (file, serial) = file.as_ref().map_or(("", ""), |path| (path, &expiry.serial));
                let gauge = gauges.with_label_values(&[source.flag, file, &expiry.subject, serial]);
                gauge.set(expiry.at.unix_timestamp());
            }
        }
        gauges.collect()
    }
}

fn gauges() -> IntGaugeVec {
    let name = "little_raft_certificate_expiry_timestamp_seconds";
    let options = Opts::new(name, "Unix time at which the certificate expires.");
    let gauges = IntGaugeVec::new(options, &["flag", "file", "subject", "serial"]);
    gauges.expect("metric name and labels should be valid")
}
