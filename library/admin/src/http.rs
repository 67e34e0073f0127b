//! An HTTP client for admin endpoints. Each request has a connection of its own.

use std::error::Error;
use std::io;
use std::iter::successors;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use axum::http::{Method, Request, StatusCode};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use littleraft::config::Tls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The reason why a request to an admin endpoint failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum RequestError {
    /// The request had no effect, and a retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The replica has reported another error.
    #[error("{0}")]
    Failed(String),
    /// The request may have been executed, but no valid response has arrived.
    #[error("{0}")]
    Lost(String),
}

/// A connection with or without TLS.
pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// The credentials for admin endpoints.
#[derive(Clone)]
pub(crate) struct Http {
    pub tls: Option<Tls>,
    pub token: Option<String>,
}

impl Http {
    /// Sends a POST request if there is a `body`, and a GET request otherwise. Returns the body of
    /// a successful response. `endpoint` is a `host:port`, which may be followed by a path.
    pub async fn open(
        &self,
        endpoint: &str,
        path: &str,
        body: Option<String>,
    ) -> Result<Body, RequestError> {
        let (address, prefix) = endpoint.split_at(endpoint.find('/').unwrap_or(endpoint.len()));
        let path = format!("{}{path}", prefix.trim_end_matches('/'));
        let mut request = Request::get(path).header(HOST, address);
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        if body.is_some() {
            request = request.method(Method::POST);
            request = request.header(CONTENT_TYPE, "application/json");
        }
        let request = request.body(body.map_or_else(Body::empty, Body::from));
        let request = request.map_err(|error| RequestError::Failed(error.to_string()))?;

        let stream = self.connect(address).await;
        let stream = stream.map_err(|error| RequestError::Unavailable(error.to_string()))?;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(lost)?;
        // The response or its body reports a failure of the connection.
        tokio::spawn(connection);
        let response = sender.send_request(request).await.map_err(lost)?;
        let status = response.status();
        let body = Body::new(response.into_body());
        if status == StatusCode::OK {
            return Ok(body);
        }
        let text = String::from_utf8_lossy(&read(body).await?).into_owned();
        Err(match status {
            StatusCode::SERVICE_UNAVAILABLE => RequestError::Unavailable(text),
            _ if text.is_empty() => RequestError::Failed(status.to_string()),
            _ => RequestError::Failed(text),
        })
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Io>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else {
            return Ok(Box::new(stream));
        };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let connector = TlsConnector::from(std::sync::Arc::new(tls.client_config()?));
        let connecting = connector.connect(name.map_err(io::Error::other)?, stream);
        Ok(Box::new(connecting.await?))
    }
}

/// Reads a small body.
pub(crate) async fn read(body: Body) -> Result<Bytes, RequestError> {
    to_bytes(body, RESPONSE_BYTES_MAX).await.map_err(lost)
}

/// Describes the innermost error, because the outer errors of `hyper` only name a category.
pub(crate) fn lost(error: impl Error + 'static) -> RequestError {
    let error: &dyn Error = &error;
    let causes = successors(Some(error), |&error| error.source());
    RequestError::Lost(causes.last().unwrap_or(error).to_string())
}
