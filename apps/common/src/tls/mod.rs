//! TLS for clients and between replicas. The flags are named as in the server, and the files are
//! read for each connection, so certificates can be rotated without a restart.

mod acceptor;
mod client;
mod connector;
mod peer;
mod server;

use std::io;
use std::path::PathBuf;

use littleraft::config::Tls;
use littleraft_admin::cli::TlsArgs;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};

pub use apps_trust as trust;

pub use self::acceptor::Acceptor;
pub use self::connector::Connector;
pub use self::peer::PeerTls;
pub use self::server::{HANDSHAKE, LoadError, ServerTls};

/// The ALPN protocol with which a replica connects to the client port of another replica. Such a
/// connection uses the peer certificates, because the certificate for clients is often valid only
/// for the name of a load balancer.
const PEER_PROTOCOL: &[u8] = b"little-raft-peer";

/// A connection with or without TLS.
pub trait Io: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static> Io for T {}

/// The reason why a connection could not be established.
#[derive(Debug, Error)]
pub enum TlsError {
    /// This process's certificates are unreadable or invalid.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// The connection or the handshake failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The client did not start a TLS handshake.
    #[error("the client must use TLS")]
    Required,
    /// The client started a TLS handshake, but this replica has no certificate for clients.
    #[error("the client uses TLS, but --cert-file is not set")]
    Disabled,
}

/// The TLS flags for the client port.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct ClientTlsOptions {
    /// Certificate chain for the client port (PEM). Clients must then use TLS
    #[arg(long, requires = "key_file", help_heading = "TLS")]
    pub cert_file: Option<PathBuf>,
    /// Private key for --cert-file (PEM)
    #[arg(long, requires = "cert_file", help_heading = "TLS")]
    pub key_file: Option<PathBuf>,
    /// CA certificates (PEM). Clients must present a certificate signed by one of them
    #[arg(long, requires = "cert_file", help_heading = "TLS")]
    pub trusted_ca_file: Option<PathBuf>,
}

/// The TLS flags for replicas and administrative commands.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct PeerTlsOptions {
    #[command(flatten)]
    pub(crate) files: TlsArgs,
}

/// The PEM files of one side of a connection.
#[derive(Clone, Debug)]
struct Files {
    certificate: PathBuf,
    key: PathBuf,
    trusted: Option<PathBuf>,
}

impl ClientTlsOptions {
    fn files(&self) -> Option<Files> {
        Some(Files {
            certificate: self.cert_file.clone()?,
            key: self.key_file.clone()?,
            trusted: self.trusted_ca_file.clone(),
        })
    }
}

impl PeerTlsOptions {
    /// Returns a connector for the client ports of replicas.
    pub fn connector(&self) -> Connector {
        let identity = self
            .files
            .peer_cert_file
            .clone()
            .zip(self.files.peer_key_file.clone());
        Connector::new(self.files.peer_trusted_ca_file.clone(), identity)
            .with_protocol(PEER_PROTOCOL)
    }

    /// Returns the configuration of the peer and admin ports, or `None` if TLS is disabled.
    pub(crate) fn transport(&self) -> Option<Tls> {
        let files = self.files()?;
        let identity = (files.certificate, files.key);
        // Replicas need no older version than TLS 1.3.
        let mut provider = trust::provider();
        provider
            .cipher_suites
            .retain(|suite| suite.tls13().is_some());
        let tls = PeerTls {
            server: identity.clone(),
            client: identity,
            trusted: files.trusted?,
            revoked: None,
            condition: None,
            provider,
        };
        Some(tls.into())
    }

    fn files(&self) -> Option<Files> {
        Some(Files {
            certificate: self.files.peer_cert_file.clone()?,
            key: self.files.peer_key_file.clone()?,
            trusted: Some(self.files.peer_trusted_ca_file.clone()?),
        })
    }
}
