//! The metric for the expiry of a certificate.

use littleraft::config::Tls;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGauge, Registry, Result};
use tokio_rustls::rustls::ClientConfig;
use x509_parser::parse_x509_certificate;

use crate::metrics::options;

/// Adds the metric `little_raft_certificate_expiry_timestamp_seconds` to `registry`, with `name` as
/// a label. [`Admin::tls`](crate::Admin::tls) does so with the name `admin`, so call this function
/// only for a certificate that the endpoint does not use.
///
/// The value is the earliest expiry in the chain that `tls` presents as a client, or 0 if the chain
/// is missing or unusable. Each scrape loads the chain again, so the metric follows a rotation. The
/// trusted CA certificates are not included, because rustls does not check their expiry.
///
/// # Errors
/// Returns an error if the registry already has this metric with the same `name`.
pub fn register_certificate_metric(name: &str, tls: &Tls, registry: &Registry) -> Result<()> {
    let help = "Unix time at which the certificate expires, or 0 if it is unusable.";
    let options = options("certificate_expiry_timestamp_seconds", help).const_label("name", name);
    registry.register(Box::new(Expiry { tls: tls.clone(), gauge: IntGauge::with_opts(options)? }))
}

struct Expiry {
    tls: Tls,
    gauge: IntGauge,
}

impl Collector for Expiry {
    fn desc(&self) -> Vec<&Desc> {
        self.gauge.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let config = self.tls.client_config().ok();
        self.gauge.set(config.as_ref().and_then(earliest_expiry).unwrap_or(0));
        self.gauge.collect()
    }
}

fn earliest_expiry(config: &ClientConfig) -> Option<i64> {
    let schemes = config.crypto_provider().signature_verification_algorithms.supported_schemes();
    let chain = config.client_auth_cert_resolver.resolve(&[], &schemes)?;
    let certificates = chain.cert.iter().filter_map(|der| parse_x509_certificate(der).ok());
    certificates.map(|(_, certificate)| certificate.validity().not_after.timestamp()).min()
}
