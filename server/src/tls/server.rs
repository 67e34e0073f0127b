//! Loads the TLS configuration of a port.

use std::path::Path;

use littleraft_cli::trust::{Condition, Trust};
use littleraft_input::pem::{certificates, key, revoked};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::CryptoProvider;

use super::LoadError;

/// The TLS settings of a port.
pub(crate) struct ServerTls<'a> {
    /// The server's certificate chain.
    pub certificate: &'a Path,
    /// The server's private key.
    pub key: &'a Path,
    /// The CA certificates for verifying clients. If `None`, client certificates are not required.
    pub trusted: Option<&'a Path>,
    /// The revocation list for client certificates.
    pub revoked: Option<&'a Path>,
    /// An additional check of client certificates.
    pub condition: Option<Condition>,
    /// The crypto provider, which determines the cipher suites.
    pub provider: CryptoProvider,
}

impl ServerTls<'_> {
    /// Reads the files. Call it for each handshake, so that certificates can be rotated without a
    /// restart.
    ///
    /// # Errors
    /// Returns an error if a file is unreadable or invalid.
    ///
    /// # Panics
    /// Panics if the provider has no cipher suites.
    pub fn load(self) -> Result<ServerConfig, LoadError> {
        let builder = ServerConfig::builder_with_provider(self.provider.into())
            .with_safe_default_protocol_versions()
            .expect("at least one cipher suite should be enabled");
        let builder = match self.trusted {
            None => builder.with_no_client_auth(),
            Some(path) => {
                let trust = Trust {
                    authorities: certificates(path)?,
                    revoked: self.revoked.map(revoked).transpose()?.unwrap_or_default(),
                    condition: self.condition,
                    server_name: None,
                };
                let verifier = trust.client_verifier();
                let path = path.into();
                let verifier = verifier.map_err(|reason| LoadError::Trusted { path, reason })?;
                builder.with_client_cert_verifier(verifier)
            }
        };
        let config = builder.with_single_cert(certificates(self.certificate)?, key(self.key)?);
        let path = self.certificate.into();
        config.map_err(|reason| LoadError::Identity { path, reason })
    }
}
