//! TLS versions and cipher suites for client and peer traffic.

use clap::{Args, ValueEnum};
use littleraft_cli::trust::provider;
use tokio_rustls::rustls::SupportedCipherSuite;

use super::{ConfigError, split_list};

/// TLS versions and cipher suites.
#[derive(Args, Clone, Debug)]
pub struct CipherArgs {
    /// Minimum TLS version for client and peer traffic.
    #[arg(long, value_enum, default_value = "TLS1.2")]
    pub tls_min_version: TlsVersion,
    /// Maximum TLS version for client and peer traffic.
    #[arg(long, value_enum, default_value = "TLS1.3")]
    pub tls_max_version: TlsVersion,
    /// Comma-separated TLS 1.2 cipher suites, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
    /// [default: all supported]
    #[arg(long)]
    pub cipher_suites: Option<String>,
}

/// A TLS version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TlsVersion {
    /// TLS 1.2.
    #[value(name = "TLS1.2")]
    Tls12,
    /// TLS 1.3.
    #[value(name = "TLS1.3")]
    Tls13,
}

impl CipherArgs {
    /// Returns the IDs of the enabled cipher suites. As in etcd, `--cipher-suites` does not
    /// restrict TLS 1.3.
    pub(super) fn suites(&self) -> Result<Vec<u16>, ConfigError> {
        let mut suites = provider().cipher_suites;
        if let Some(names) = &self.cipher_suites {
            let named = named(names, &suites)?;
            suites.retain(|suite| suite.tls13().is_some() || named.contains(suite));
        }
        suites.retain(|suite| match suite.tls13() {
            Some(_) => self.tls_max_version == TlsVersion::Tls13,
            None => self.tls_min_version == TlsVersion::Tls12,
        });
        if suites.is_empty() {
            Err(ConfigError::NoTlsVersion)
        } else {
            Ok(suites.iter().map(|suite| suite.suite().into()).collect())
        }
    }
}

/// Returns the cipher suites with the given names. Unknown names are ignored as long as at least
/// one name is known.
fn named(
    names: &str,
    supported: &[SupportedCipherSuite],
) -> Result<Vec<SupportedCipherSuite>, ConfigError> {
    let mut found = Vec::new();
    for requested in split_list(names) {
        // Go also accepts the ChaCha20 names without the hash suffix.
        let is_match =
            |suite: &&_| [requested.into(), format!("{requested}_SHA256")].contains(&name(suite));
        match supported.iter().find(is_match) {
            Some(suite) => found.push(*suite),
            None => tracing::warn!("--cipher-suites: {requested} is not supported"),
        }
    }
    if found.is_empty() {
        let known = supported.iter().map(name).collect::<Vec<_>>().join(", ");
        return Err(ConfigError::NoCipherSuite { known });
    }
    Ok(found)
}

/// Returns the IANA name of a suite.
fn name(suite: &SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}
