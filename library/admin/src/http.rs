//! An HTTP client for admin endpoints. Each request has a connection of its own.

use std::error::Error;
use std::io;
use std::iter::successors;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, TE};
use axum::http::{Method, Request, StatusCode, Uri};
use hyper::client::conn::http1;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::GaiResolver;
use hyper_util::rt::TokioIo;
use littleraft::config::Tls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::Error as TlsError;
use tower_service::Service;

/// The time after which the next address of a name is tried too (RFC 8305).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const PLAIN_TEXT_HINT: &str = "to send the token and backups unencrypted instead, use \
    --allow-plain-text for the tool, or `Admin::allow_plain_text` for the dashboard";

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
    /// Whether a token or the data may leave this host unencrypted.
    pub allows_plain_text: bool,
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
        let is_confidential = self.token.is_some() || ["/backup", "/log", "/state"].contains(&path);
        let path = format!("{}{path}", prefix.trim_end_matches('/'));
        let mut request = Request::get(path).header(HOST, address).header(TE, "trailers");
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        if body.is_some() {
            request = request.method(Method::POST);
            request = request.header(CONTENT_TYPE, "application/json");
        }
        let request = request.body(body.map_or_else(Body::empty, Body::from));
        let request = request.map_err(|error| RequestError::Failed(error.to_string()))?;

        let stream = self.connect(address, is_confidential).await?;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(lost)?;
        // The response or its body reports a failure of the connection.
        tokio::spawn(connection);
        let response = sender.send_request(request).await.map_err(|error| {
            let hint = "the response is not HTTP; use the admin address, not the peer address";
            if error.is_parse() { RequestError::Lost(hint.into()) } else { lost(error) }
        })?;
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

    async fn connect(
        &self,
        address: &str,
        is_confidential: bool,
    ) -> Result<Box<dyn Io>, RequestError> {
        let stream = dial(address, GaiResolver::new()).await?;
        if let Some(tls) = &self.tls {
            encrypt(stream, address, tls).await.map_err(unavailable)
        } else if !is_confidential || self.allows_plain_text || is_loopback(&stream, address).await
        {
            Ok(Box::new(stream))
        } else {
            self.encrypt_with_token(stream, address).await
        }
    }

    /// Uses the token as a shared secret, so that only an endpoint that has it can decrypt it.
    async fn encrypt_with_token(
        &self,
        stream: TcpStream,
        address: &str,
    ) -> Result<Box<dyn Io>, RequestError> {
        let explain = |reason| format!("{reason}; {PLAIN_TEXT_HINT}");
        let Some(token) = &self.token else {
            let reason = "a backup cannot be encrypted without a token or a certificate".into();
            return Err(RequestError::Failed(explain(reason)));
        };
        if !Tls::is_valid_secret(token) {
            let reason = "encryption needs a token of at least 32 ASCII characters".into();
            return Err(RequestError::Failed(explain(reason)));
        }
        let tls = Tls::from_secrets([token]);
        tls.check().map_err(|error| {
            RequestError::Failed(explain(format!("cannot encrypt the connection ({error})")))
        })?;
        encrypt(stream, address, &tls).await.map_err(|error| {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
            RequestError::Unavailable(match cause {
                // Plain text would only reveal the token to a host that does not have it.
                Some(TlsError::AlertReceived(_) | TlsError::InvalidCertificate(_)) => format!(
                    "the endpoint has rejected the token ({error}); check the token, or use a \
                     certificate if the endpoint has `tls`"
                ),
                _ => explain(format!(
                    "cannot encrypt the connection ({error}); the endpoint needs the feature \
                     `tls-ring`, the same token, and `serve` instead of `attach`"
                )),
            })
        })
    }
}

/// Returns whether `address` names only this host, and `stream` has indeed not left it.
async fn is_loopback(stream: &TcpStream, address: &str) -> bool {
    let is_local = |target: SocketAddr| target.ip().to_canonical().is_loopback();
    stream.peer_addr().is_ok_and(is_local)
        && lookup_host(address).await.is_ok_and(|mut targets| targets.all(is_local))
}

/// Connects to the first address of a name that responds, even if earlier ones drop packets.
async fn dial<R>(address: &str, resolver: R) -> Result<TcpStream, RequestError>
where
    HttpConnector<R>: Service<Uri, Response = TokioIo<TcpStream>, Error: Error + 'static>,
{
    let mut connector = HttpConnector::new_with_resolver(resolver);
    connector.set_nodelay(true);
    connector.set_connection_attempt_delay(Some(ATTEMPT_DELAY));
    let uri = Uri::try_from(format!("http://{address}")).ok().filter(|uri| uri.port().is_some());
    let uri = uri.ok_or_else(|| RequestError::Unavailable("invalid socket address".into()))?;
    let connected = connector.call(uri).await;
    connected.map(TokioIo::into_inner).map_err(|error| RequestError::Unavailable(cause(error)))
}

async fn encrypt(stream: TcpStream, address: &str, tls: &Tls) -> io::Result<Box<dyn Io>> {
    let connector = TlsConnector::from(Arc::new(tls.client_config()?));
    Ok(Box::new(connector.connect(tls.server_name(address)?, stream).await?))
}

fn unavailable(error: io::Error) -> RequestError {
    RequestError::Unavailable(error.to_string())
}

/// Reads a small body.
pub(crate) async fn read(body: Body) -> Result<Bytes, RequestError> {
    to_bytes(body, RESPONSE_BYTES_MAX).await.map_err(lost)
}

pub(crate) fn lost(error: impl Error + 'static) -> RequestError {
    RequestError::Lost(cause(error))
}

/// Describes the innermost error, because the outer errors of `hyper` only name a category.
fn cause(error: impl Error + 'static) -> String {
    let error: &dyn Error = &error;
    let causes = successors(Some(error), |&error| error.source());
    causes.last().unwrap_or(error).to_string()
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use std::future::{Ready, ready};
    use std::task::{Context, Poll};

    use hyper_util::client::legacy::connect::dns::Name;
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[derive(Clone)]
    struct Addresses([SocketAddr; 2]);

    impl Service<Name> for Addresses {
        type Response = std::array::IntoIter<SocketAddr, 2>;
        type Error = io::Error;
        type Future = Ready<io::Result<Self::Response>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: Name) -> Self::Future {
            ready(Ok(self.0.into_iter()))
        }
    }

    #[tokio::test]
    async fn second_address_is_tried_if_the_first_drops_packets() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let working = listener.local_addr().unwrap();
        let silent = SocketAddr::from(([127, 0, 0, 2], working.port()));
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(silent).unwrap();
        // Linux drops further connection requests once the backlog is full.
        let _full = (socket.listen(0).unwrap(), TcpStream::connect(silent).await.unwrap());

        let address = format!("name:{}", working.port());
        let dialing = dial(&address, Addresses([silent, working]));
        let dialed = tokio::time::timeout(Duration::from_secs(10), dialing).await.unwrap();
        assert_eq!(dialed.ok().unwrap().peer_addr().unwrap(), working);
    }
}
