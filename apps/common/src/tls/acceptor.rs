//! The server side of TLS on the client port.

use std::io;
use std::time::Duration;

use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::{ServerConfig, server};

use super::trust::provider;
use super::{
    ClientTlsOptions, Files, HANDSHAKE, Io, LoadError, PEER_PROTOCOL, PeerTlsOptions, ServerTls,
    TlsError,
};
use crate::disconnect::WatchedStream;

/// The handshake timeout. It is long, because it also applies to a plaintext client that has not
/// sent its first request yet.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Performs the TLS handshakes of a client port. The default acceptor uses no TLS.
#[derive(Clone, Debug, Default)]
pub struct Acceptor {
    clients: Option<Files>,
    peers: Option<Files>,
}

impl Acceptor {
    /// Creates an acceptor for clients.
    ///
    /// # Errors
    /// Returns an error if the certificates are unreadable or invalid.
    pub fn new(options: &ClientTlsOptions) -> Result<Self, TlsError> {
        let clients = options.files();
        clients.as_ref().map(load).transpose()?;
        Ok(Self {
            clients,
            peers: None,
        })
    }

    /// Also accepts other replicas that authenticate with their peer certificates.
    #[must_use]
    pub fn with_peers(self, options: &PeerTlsOptions) -> Self {
        Self {
            peers: options.files(),
            ..self
        }
    }

    pub(crate) async fn accept(&self, stream: WatchedStream) -> Result<Box<dyn Io>, TlsError> {
        if self.clients.is_none() && self.peers.is_none() {
            return Ok(Box::new(stream));
        }
        // The handshake is boxed, so that its large state is freed once it is complete.
        let accepted = timeout(TIMEOUT, Box::pin(self.handshake(stream))).await;
        accepted.map_err(io::Error::from)?
    }

    async fn handshake(&self, stream: WatchedStream) -> Result<Box<dyn Io>, TlsError> {
        let mut first = [0];
        if stream.socket().peek(&mut first).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        if first != [HANDSHAKE] {
            return match self.clients {
                Some(_) => Err(TlsError::Required),
                None => Ok(Box::new(stream)),
            };
        }
        let started = LazyConfigAcceptor::new(server::Acceptor::default(), stream).await?;
        let is_peer = (started.client_hello().alpn())
            .is_some_and(|mut protocols| protocols.any(|protocol| protocol == PEER_PROTOCOL));
        let files = self
            .peers
            .as_ref()
            .filter(|_| is_peer)
            .or(self.clients.as_ref());
        let config = load(files.ok_or(TlsError::Disabled)?)?;
        Ok(Box::new(started.into_stream(config.into()).await?))
    }
}

fn load(files: &Files) -> Result<ServerConfig, LoadError> {
    let tls = ServerTls {
        certificate: &files.certificate,
        key: &files.key,
        trusted: files.trusted.as_deref(),
        revoked: None,
        condition: None,
        provider: provider(),
    };
    tls.load()
}
