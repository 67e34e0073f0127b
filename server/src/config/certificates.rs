//! TLS flags for the client ports, named as in etcd.

use std::path::{Path, PathBuf};

use clap::Args;

use super::{AllowedNames, ConfigError};

/// The certificates for https:// client URLs.
#[derive(Args, Clone, Debug)]
pub struct ClientCertificateArgs {
    /// Server certificate chain for https:// client URLs (PEM); reloaded for each connection.
    #[arg(long, requires = "key_file")]
    pub cert_file: Option<PathBuf>,
    /// Private key for --cert-file (PEM).
    #[arg(long, requires = "cert_file")]
    pub key_file: Option<PathBuf>,
    /// CA certificates (PEM); clients must present a certificate signed by one of them.
    #[arg(long)]
    pub trusted_ca_file: Option<PathBuf>,
    /// Use the common name in a client certificate as the user name if the client sends no token.
    /// Requires --trusted-ca-file.
    #[arg(long, default_value_t = false)]
    pub client_cert_auth: bool,
    /// Comma-separated common names; a client certificate must have one of them.
    #[arg(long, requires = "trusted_ca_file", conflicts_with = "client_cert_allowed_hostname")]
    pub client_cert_allowed_cn: Option<String>,
    /// Comma-separated host names or IP addresses; a client certificate must be valid for one of
    /// them.
    #[arg(long, requires = "trusted_ca_file")]
    pub client_cert_allowed_hostname: Option<String>,
    /// Certificate revocation list for client certificates (PEM or DER); reloaded for each
    /// connection.
    #[arg(long, requires = "trusted_ca_file")]
    pub client_crl_file: Option<PathBuf>,
    /// Generate a self-signed certificate in the data directory if --cert-file is not set.
    #[arg(long, default_value_t = false)]
    pub auto_tls: bool,
}

/// The TLS configuration of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificates {
    /// The server's certificate chain.
    pub certificate: PathBuf,
    /// The server's private key.
    pub key: PathBuf,
    /// The CA certificates for verifying clients. If `None`, client certificates are not required.
    pub trusted: Option<PathBuf>,
    /// The certificate revocation list.
    pub revoked: Option<PathBuf>,
    /// The names allowed in client certificates.
    pub allowed: Option<AllowedNames>,
    /// The IDs of the enabled cipher suites.
    pub cipher_suites: Vec<u16>,
    /// Whether the server generates its certificate and key if they are missing.
    pub is_self_signed: bool,
}

impl ClientCertificateArgs {
    /// Returns an error if clients must have a certificate, but no CA could verify it.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.client_cert_auth && self.trusted_ca_file.is_none() {
            Err(ConfigError::NoAuthority)
        } else {
            Ok(())
        }
    }

    /// Returns the TLS configuration, or `None` if the flags do not enable TLS.
    pub(super) fn certificates(
        &self,
        data_dir: &Path,
        cipher_suites: &[u16],
    ) -> Option<Certificates> {
        let generated_dir = data_dir.join("fixtures/client");
        let (certificate, key, is_self_signed) = match (&self.cert_file, &self.key_file) {
            (Some(certificate), Some(key)) => (certificate.clone(), key.clone(), false),
            _ if self.auto_tls => {
                (generated_dir.join("cert.pem"), generated_dir.join("key.pem"), true)
            }
            _ => return None,
        };
        let common = self.client_cert_allowed_cn.clone().map(AllowedNames::Common);
        let hosts = self.client_cert_allowed_hostname.clone();
        Some(Certificates {
            certificate,
            key,
            trusted: self.trusted_ca_file.clone(),
            revoked: self.client_crl_file.clone(),
            allowed: common.or(hosts.map(AllowedNames::Hosts)),
            cipher_suites: cipher_suites.into(),
            is_self_signed,
        })
    }
}
