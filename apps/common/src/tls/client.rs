//! Loads the TLS configuration for outgoing connections.

use std::path::Path;

use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::crypto::CryptoProvider;

use super::LoadError;
use super::trust::pem::{certificates, key, revoked};
use super::trust::{Condition, Trust};

/// The TLS settings of a client.
pub(super) struct ClientTls<'a> {
    /// The client's certificate chain and private key.
    pub identity: Option<(&'a Path, &'a Path)>,
    /// The CA certificates for verifying servers.
    pub trusted: &'a Path,
    /// The revocation list for server certificates.
    pub revoked: Option<&'a Path>,
    /// An additional check of server certificates.
    pub condition: Option<Condition>,
    /// The crypto provider, which determines the cipher suites.
    pub provider: CryptoProvider,
}

impl ClientTls<'_> {
    /// Reads the files.
    pub(super) fn load(self) -> Result<ClientConfig, LoadError> {
        let trust = Trust {
            authorities: certificates(self.trusted)?,
            revoked: self.revoked.map(revoked).transpose()?.unwrap_or_default(),
            condition: self.condition,
            server_name: None,
        };
        let verifier = trust.server_verifier();
        let path = self.trusted.into();
        let verifier = verifier.map_err(|reason| LoadError::Trusted { path, reason })?;
        let builder = ClientConfig::builder_with_provider(self.provider.into())
            .with_safe_default_protocol_versions()
            .expect("at least one cipher suite should be enabled")
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let Some((certificate, key_file)) = self.identity else {
            return Ok(builder.with_no_client_auth());
        };
        let config = builder.with_client_auth_cert(certificates(certificate)?, key(key_file)?);
        let path = certificate.into();
        config.map_err(|reason| LoadError::Identity { path, reason })
    }
}
