//! TLS flags for the peer port, named as in etcd.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use littleraft::config::Tls;
use littleraft_cli::trust::{Condition, provider_with};

use super::{AllowedNames, ConfigError, auto_tls};
use crate::tls::PeerTls;

/// The certificates for https:// peer URLs.
#[derive(Args, Clone, Debug)]
pub struct PeerCertificateArgs {
    /// Certificate chain for https:// peer URLs (PEM); reloaded for each connection.
    #[arg(long, requires_all = ["peer_key_file", "peer_trusted_ca_file"])]
    pub peer_cert_file: Option<PathBuf>,
    /// Private key for --peer-cert-file (PEM).
    #[arg(long, requires = "peer_cert_file")]
    pub peer_key_file: Option<PathBuf>,
    /// Client certificate for outgoing peer connections, if --peer-cert-file is valid only for
    /// servers (PEM).
    #[arg(long, requires_all = ["peer_client_key_file", "peer_cert_file"])]
    pub peer_client_cert_file: Option<PathBuf>,
    /// Private key for --peer-client-cert-file (PEM).
    #[arg(long, requires = "peer_client_cert_file")]
    pub peer_client_key_file: Option<PathBuf>,
    /// CA certificates (PEM); peers must present a certificate signed by one of them.
    #[arg(long)]
    pub peer_trusted_ca_file: Option<PathBuf>,
    /// Comma-separated common names; a peer certificate must have one of them.
    #[arg(long, requires = "peer_cert_file")]
    pub peer_cert_allowed_cn: Option<String>,
    /// Comma-separated host names or IP addresses; a peer certificate must be valid for one of
    /// them.
    #[arg(long, requires = "peer_cert_file", conflicts_with = "peer_cert_allowed_cn")]
    pub peer_cert_allowed_hostname: Option<String>,
    /// Certificate revocation list for peer certificates (PEM or DER); reloaded for each
    /// connection.
    #[arg(long, requires = "peer_cert_file")]
    pub peer_crl_file: Option<PathBuf>,
    /// Encrypt https:// peer traffic without authenticating peers if --peer-cert-file is not set.
    /// Cannot be combined with --peer-trusted-ca-file.
    #[arg(long, default_value_t = false)]
    pub peer_auto_tls: bool,
}

impl PeerCertificateArgs {
    /// Returns an error if a peer CA is configured but would have no effect because peers are not
    /// authenticated.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let is_unauthenticated = self.peer_auto_tls && self.peer_cert_file.is_none();
        if is_unauthenticated && self.peer_trusted_ca_file.is_some() {
            Err(ConfigError::UnusedAuthority)
        } else {
            Ok(())
        }
    }

    /// Returns the TLS configuration, or `None` if the flags do not enable TLS.
    pub(super) fn tls(&self, cipher_suites: &[u16]) -> Option<Tls> {
        let provider = provider_with(cipher_suites);
        let server = self.peer_cert_file.clone().zip(self.peer_key_file.clone());
        let (Some(server), Some(trusted)) = (server, self.peer_trusted_ca_file.clone()) else {
            return self.peer_auto_tls.then(|| auto_tls::tls(provider));
        };
        let client = self.peer_client_cert_file.clone().zip(self.peer_client_key_file.clone());
        let tls = PeerTls {
            client: client.unwrap_or_else(|| server.clone()),
            server,
            trusted,
            revoked: self.peer_crl_file.clone(),
            condition: self.condition(),
            provider,
        };
        Some(tls.into())
    }

    fn condition(&self) -> Option<Condition> {
        let common = self.peer_cert_allowed_cn.clone().map(AllowedNames::Common);
        let hosts = self.peer_cert_allowed_hostname.clone();
        let names = common.or(hosts.map(AllowedNames::Hosts))?;
        Some(Arc::new(move |certificate| names.allow(certificate)))
    }
}
