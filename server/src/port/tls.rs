//! TLS on the client port.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use littleraft_cli::trust::{Condition, provider_with, unsupported_hint};
use parking_lot::Mutex;
use rustix::net::{RecvFlags, recv};
use tokio::io::Interest;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::{CertificateError, Error, ServerConfig};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use super::connections::Transport;
use super::listener::Stream;
use super::socket::canonical;
use crate::config::{self, AllowedNames, Certificates};
use crate::data_dir;
use crate::tls::{LoadError, ServerTls};

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 22;

/// An error from loading or generating TLS certificates.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The certificates are unreadable or invalid.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// A self-signed certificate cannot be generated.
    #[error("cannot generate a certificate for {}: {reason}", names.join(", "))]
    Generate {
        /// The host names of the certificate.
        names: Vec<String>,
        /// The reason.
        reason: rcgen::Error,
    },
    /// The generated certificate cannot be saved.
    #[error("cannot write {}: {reason}; {}", path.display(), data_dir::remedy(reason))]
    Save {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: io::Error,
    },
}

/// Performs the TLS handshakes of a port. As in etcd, the certificate files are reloaded for every
/// handshake, so certificates can be rotated without a restart.
pub(crate) struct Handshakes {
    certificates: Certificates,
    /// Whether plaintext connections are also accepted.
    allows_plaintext: bool,
    warnings: Warnings,
}

/// Rate-limits handshake warnings, because any client can trigger them.
#[derive(Default)]
struct Warnings(Mutex<Option<(Instant, u32)>>);

impl Warnings {
    const PERIOD: Duration = Duration::from_secs(60);
    const COUNT_MAX: u32 = 60;

    /// Counts a warning and returns whether it should be logged.
    fn count(&self) -> bool {
        let mut period = self.0.lock();
        period.take_if(|(started_at, _)| started_at.elapsed() >= Self::PERIOD);
        let (_, count) = period.get_or_insert_with(|| (Instant::now(), 0));
        *count = count.saturating_add(1);
        *count <= Self::COUNT_MAX
    }
}

impl Handshakes {
    /// Validates the certificates. If the port is configured to use a self-signed certificate,
    /// first generates that certificate for the hosts in `names`.
    pub(crate) fn new(
        certificates: Certificates,
        names: Vec<String>,
        allows_plaintext: bool,
    ) -> Result<Self, TlsError> {
        if certificates.is_self_signed && !certificates.certificate.exists() {
            generate(&certificates, names)?;
        }
        server_config(&certificates)?;
        Ok(Self { certificates, allows_plaintext, warnings: Warnings::default() })
    }

    /// Performs a TLS handshake if the port requires TLS or the client initiates a handshake. On
    /// failure, logs the reason and returns `None`.
    pub(crate) async fn accept(&self, stream: Stream) -> Option<Transport> {
        if self.allows_plaintext && !begins_with_tls(&stream).await.ok()? {
            return Some(Either::Left(stream));
        }
        let client = match &stream {
            Either::Left(stream) => canonical(stream.peer_addr().ok()?).to_string(),
            Either::Right(_) => "a local socket".into(),
        };
        let config = match server_config(&self.certificates) {
            Ok(config) => Arc::new(config),
            Err(error) => {
                tracing::error!("cannot accept TLS clients: {error}");
                return None;
            }
        };
        match TlsAcceptor::from(config).accept(stream).await {
            Ok(stream) => Some(Either::Right(Box::new(stream))),
            // The client only probed whether the port is open.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => None,
            Err(_) if !self.warnings.count() => None,
            Err(error) => {
                let hint = hint(&error);
                tracing::warn!("rejected client at {client}: {error}{hint}");
                None
            }
        }
    }
}

/// Peeks at the client's first byte and returns whether it starts a TLS handshake.
async fn begins_with_tls(stream: &Stream) -> io::Result<bool> {
    let mut first = [0];
    let mut peek = |socket: BorrowedFd<'_>| Ok(recv(socket, &mut first, RecvFlags::PEEK)?.0);
    let count = match stream {
        Either::Left(port) => port.async_io(Interest::READABLE, || peek(port.as_fd())).await,
        Either::Right(socket) => socket.async_io(Interest::READABLE, || peek(socket.as_fd())).await,
    };
    Ok(count? > 0 && first == [HANDSHAKE])
}

/// Returns the common name in the client's certificate, if the port requires client certificates.
pub(crate) fn common_name(stream: &TlsStream<Stream>) -> Option<Arc<str>> {
    let (_, session) = stream.get_ref();
    let certificate = session.peer_certificates()?.first()?;
    config::common_name(certificate).map(Into::into)
}

fn server_config(files: &Certificates) -> Result<ServerConfig, TlsError> {
    let allow = |names: AllowedNames| -> Condition { Arc::new(move |der| names.allow(der)) };
    let mut config = ServerTls {
        certificate: &files.certificate,
        key: &files.key,
        trusted: files.trusted.as_deref(),
        revoked: files.revoked.as_deref(),
        condition: files.allowed.clone().map(allow),
        provider: provider_with(&files.cipher_suites),
    }
    .load()?;
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    Ok(config)
}

/// Generates a self-signed certificate.
fn generate(files: &Certificates, names: Vec<String>) -> Result<(), TlsError> {
    let generated = self_sign(&names);
    let (key, certificate) = generated.map_err(|reason| TlsError::Generate { names, reason })?;
    let write = |path: &Path, pem: String| {
        let written = data_dir::write(path, &pem);
        let path = path.into();
        written.map_err(|reason| TlsError::Save { path, reason })
    };
    // Write the key first, because the next start assumes that the key exists if the certificate
    // exists.
    write(&files.key, key.serialize_pem())?;
    write(&files.certificate, certificate.pem())
}

/// Uses P-256, because handshakes are slower with the default, P-384.
fn self_sign(names: &[String]) -> Result<(rcgen::KeyPair, rcgen::Certificate), rcgen::Error> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = rcgen::CertificateParams::new(names)?.self_signed(&key)?;
    Ok((key, certificate))
}

/// Returns a hint for a failed handshake, or an empty string.
fn hint(error: &io::Error) -> &'static str {
    let error = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    if let Some(hint) = error.and_then(unsupported_hint) {
        return hint;
    }
    match error {
        Some(Error::NoCertificatesPresented) => {
            "; the client needs a certificate signed by --trusted-ca-file (etcdctl: --cert and \
             --key)"
        }
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "; the client needs a certificate signed by --trusted-ca-file, or its CA must be \
             added to that file"
        }
        Some(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)) => {
            "; the client needs a certificate for a name in --client-cert-allowed-hostname"
        }
        Some(Error::PeerIncompatible(_)) => {
            "; the client must support a version and cipher suite allowed by --tls-min-version, \
             --tls-max-version and --cipher-suites"
        }
        Some(Error::InvalidCertificate(_)) => "; the client needs a different certificate",
        Some(Error::InvalidMessage(_)) => "; the client must use TLS (an https:// URL)",
        Some(Error::AlertReceived(_)) => {
            "; the client rejected the server's certificate; configure it with the CA certificate \
             (etcdctl: --cacert) and a host name that the certificate is valid for"
        }
        _ => "",
    }
}
