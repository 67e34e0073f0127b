//! Loads the TLS configuration of a port.

use std::path::{Path, PathBuf};

use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::server::VerifierBuilderError;
use tokio_rustls::rustls::{Error, ServerConfig};

use super::trust::pem::{FileError, certificates, key, revoked};
use super::trust::{Condition, Trust, unsupported_hint};

/// The first byte of a TLS handshake.
pub const HANDSHAKE: u8 = 22;

/// The TLS settings of a port.
pub struct ServerTls<'a> {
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

/// An error from loading TLS certificates.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A file is unreadable or invalid.
    #[error(transparent)]
    File(#[from] FileError),
    /// The certificate is invalid or does not match the key.
    #[error(
        "cannot use the certificate in {} with its key: {reason}{}",
        path.display(),
        unsupported_hint(reason).unwrap_or_default()
    )]
    Identity {
        /// The file with the certificate.
        path: PathBuf,
        /// The reason.
        reason: Error,
    },
    /// The CA certificates or the revocation list are invalid.
    #[error("cannot use the CA certificates in {} or the CRL: {reason}", path.display())]
    Trusted {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: VerifierBuilderError,
    },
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
