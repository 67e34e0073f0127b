//! Loads TLS configurations from certificate files, for the client ports and the peer port.

mod peer;
mod server;

use std::path::PathBuf;

use littleraft_cli::trust::unsupported_hint;
use littleraft_input::pem::FileError;
use tokio_rustls::rustls::Error;
use tokio_rustls::rustls::server::VerifierBuilderError;

pub(crate) use peer::PeerTls;
pub(crate) use server::ServerTls;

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
