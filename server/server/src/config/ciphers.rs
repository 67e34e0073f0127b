//! The versions of TLS and the cipher suites, for clients and between members.

use clap::{Args, ValueEnum};
use little_raft_net::trust::provider;
use tokio_rustls::rustls::SupportedCipherSuite;

use super::{ConfigError, listed};

/// The versions of TLS and the cipher suites.
#[derive(Args, Clone, Debug)]
pub struct CipherArgs {
    /// Oldest version of TLS, for clients and between members.
    #[arg(long, value_enum, default_value = "TLS1.2")]
    pub tls_min_version: TlsVersion,
    /// Newest version of TLS, for clients and between members.
    #[arg(long, value_enum, default_value = "TLS1.3")]
    pub tls_max_version: TlsVersion,
    /// Cipher suites for TLS 1.2, like TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, separated by commas [default: all that the server has]
    #[arg(long)]
    pub cipher_suites: Option<String>,
}

/// A version of TLS.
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
    /// Returns the numbers of the suites that may be used. As in etcd, --cipher-suites doesn't restrict TLS 1.3.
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
        match suites.is_empty() {
            true => Err(ConfigError::NoTlsVersion),
            false => Ok(suites.iter().map(|suite| suite.suite().into()).collect()),
        }
    }
}

/// Returns the suites with these names. Unknown names are dropped, as long as one is left.
fn named(
    names: &str,
    all: &[SupportedCipherSuite],
) -> Result<Vec<SupportedCipherSuite>, ConfigError> {
    let mut found = Vec::new();
    for wanted in listed(names) {
        // Go has the names with ChaCha20 also without their hash.
        let is_meant = |suite: &&_| [wanted.into(), format!("{wanted}_SHA256")].contains(&name(suite));
        match all.iter().find(is_meant) {
            Some(suite) => found.push(*suite),
            None => tracing::warn!("--cipher-suites: this server doesn't have {wanted}"),
        }
    }
    if found.is_empty() {
        let known = all.iter().map(name).collect::<Vec<_>>().join(", ");
        return Err(ConfigError::NoCipherSuite { known });
    }
    Ok(found)
}

/// Returns the name of a suite at IANA.
fn name(suite: &SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}
