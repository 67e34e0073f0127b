//! The ends of this member's certificates: a metric for each, and a warning in time.
//!
//! An operator may replace the files while the server runs. So they are read anew for each page of metrics, and each minute for the
//! warning.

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

/// Time between two looks for a reason to warn.
const LOOK_INTERVAL: Duration = Duration::from_secs(60);

/// A certificate, and the last moment at which it counts.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Expiry {
    subject: String,
    /// It tells a renewed authority from the old one, which has the same subject.
    serial: String,
    at: OffsetDateTime,
}

/// Adds the metric, and warns for as long as the runtime lives.
pub(super) fn watch(config: &Config, metrics: &Metrics) {
    let sources = &config.certificates_in_use;
    metrics.add_collector(Metric {
        sources: sources.clone(),
        empty: gauges(),
    });
    for source in sources {
        tokio::spawn(warn_in_time(source.clone()));
    }
}

async fn warn_in_time(source: CertificateSource) {
    let mut warnings = Warnings::default();
    loop {
        let read = source.clone();
        let expiries = tokio::task::spawn_blocking(move || expiries(&read)).await;
        let now = OffsetDateTime::now_utc();
        if let Some(warning) = warnings.due(&source, &expiries.unwrap_or_default(), now) {
            tracing::warn!("{warning}");
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

fn expiries(source: &CertificateSource) -> Vec<Expiry> {
    let expiry = |der: &[u8]| {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        Some(Expiry {
            subject: certificate.subject().to_string(),
            serial: certificate.raw_serial_as_string(),
            at: certificate.validity().not_after.to_datetime(),
        })
    };
    source.read().iter().filter_map(|der| expiry(der)).collect()
}

/// The metric. Each page gets new gauges, so a certificate that was replaced leaves no series behind.
struct Metric {
    sources: Vec<CertificateSource>,
    /// It describes the metric to the registry.
    empty: IntGaugeVec,
}

impl Collector for Metric {
    fn desc(&self) -> Vec<&Desc> {
        self.empty.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let gauges = gauges();
        for source in &self.sources {
            let file = source.file.as_ref().map(|path| path.to_string_lossy());
            for expiry in expiries(source) {
                // Without a file, each look finds another serial number. Each would begin a new series.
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
    let options = Opts::new(name, "When a certificate ends, in seconds since 1970.");
    let gauges = IntGaugeVec::new(options, &["flag", "file", "subject", "serial"]);
    gauges.expect("its name and labels are valid")
}
