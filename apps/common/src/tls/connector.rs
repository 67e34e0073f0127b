//! The client side of TLS on the client port.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::http::uri::{Authority, Uri};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use super::client::ClientTls;
use super::trust::provider;
use super::{Io, LoadError, TlsError};

/// Connects to the client ports of replicas. The default connector uses no TLS.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    trusted: Option<PathBuf>,
    identity: Option<(PathBuf, PathBuf)>,
    protocols: Vec<Vec<u8>>,
}

impl Connector {
    /// Creates a connector that uses TLS if there is a file with `trusted` CA certificates.
    /// `identity` is the client's certificate file and key file.
    pub fn new(trusted: Option<PathBuf>, identity: Option<(PathBuf, PathBuf)>) -> Self {
        Self {
            trusted,
            identity,
            protocols: Vec::new(),
        }
    }

    /// Offers an ALPN protocol in the handshake.
    #[must_use]
    pub fn with_protocol(mut self, protocol: &[u8]) -> Self {
        self.protocols.push(protocol.into());
        self
    }

    /// Connects to `address`, which is a `host:port`.
    ///
    /// # Errors
    /// Returns an error if the certificates are invalid, or the connection or the handshake fails.
    pub async fn connect(&self, address: &str) -> Result<Box<dyn Io>, TlsError> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let Some(trusted) = &self.trusted else {
            return Ok(Box::new(stream));
        };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let mut config = self.load(trusted)?;
        config.alpn_protocols.clone_from(&self.protocols);
        let connector = TlsConnector::from(Arc::new(config));
        Ok(Box::new(
            connector
                .connect(name.map_err(io::Error::other)?, stream)
                .await?,
        ))
    }

    fn load(&self, trusted: &Path) -> Result<ClientConfig, LoadError> {
        let identity = self.identity.as_ref();
        let tls = ClientTls {
            identity: identity.map(|(certificate, key)| (certificate.as_path(), key.as_path())),
            trusted,
            revoked: None,
            condition: None,
            provider: provider(),
        };
        tls.load()
    }
}

/// Lets `hyper` use the connector for its connection pool.
impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Io>>;
    type Error = TlsError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, TlsError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), TlsError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let address = uri.authority().map_or("", Authority::as_str);
            connector.connect(address).await.map(TokioIo::new)
        })
    }
}

impl Connection for Box<dyn Io> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
