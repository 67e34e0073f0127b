//! Client connections. The number of connections is limited, so that the replica never runs out of
//! file descriptors. A client that does not complete its TLS handshake in time is disconnected.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::http::Extensions;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{Sender, channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep, timeout_at};
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::either::Either;

use super::socket::raise_file_limit;
use crate::port::anonymous::{AnonymousConnections, AuthState};
use crate::port::authority::AuthorityFilter;
use crate::port::listener::{Listener, Stream};
use crate::port::request_memory::RequestBudget;
use crate::port::response_memory::MemoryBudget;
use crate::port::tls::{self, Handshakes};
use crate::work::Origin;

/// The timeout for completing the TLS handshake and the first request.
pub(super) const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of bytes after which the server pauses reading from an anonymous client. The pause
/// limits bursts of frames. Bursts are costly because a ten-byte frame takes hundreds of bytes once
/// decoded, and the HTTP/2 library never releases the memory that it allocated for the largest
/// burst.
const THROTTLE_BYTES: usize = 8 << 10;
const THROTTLE_DELAY: Duration = Duration::from_millis(5);
/// The backoff after a failed `accept`. The likely cause of the failure is resource exhaustion. The
/// socket stays readable in that case, so retrying immediately would result in a busy loop.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A client's byte stream, in plaintext or TLS.
pub(super) type Transport = Either<Stream, Box<TlsStream<Stream>>>;

/// The accepted clients of one port.
pub(crate) type Clients = ReceiverStream<Client>;

/// The resource limits shared by all clients.
#[derive(Clone)]
pub(crate) struct ClientLimits {
    connections: Arc<Semaphore>,
    anonymous: Arc<AnonymousConnections>,
    request_budget: RequestBudget,
    response_budget: MemoryBudget,
}

/// Raises the open file limit to the maximum and allots half of it to client connections. The other
/// half is reserved for the replica, whose log must always be able to open files. Authenticated
/// clients may send messages of up to `max_message_bytes` bytes.
pub(crate) fn client_limits(max_message_bytes: usize) -> ClientLimits {
    let max_connections = usize::try_from(raise_file_limit() / 2).unwrap_or(usize::MAX);
    ClientLimits {
        connections: Arc::new(Semaphore::new(max_connections.min(Semaphore::MAX_PERMITS))),
        anonymous: AnonymousConnections::new(),
        request_budget: RequestBudget::new(max_message_bytes),
        response_budget: MemoryBudget::new(),
    }
}

/// Accepts clients until the returned stream is dropped, using TLS if `handshakes` is set. At the
/// connection limit, a new client waits until another client disconnects or an anonymous connection
/// is evicted.
pub(crate) fn accept(
    port: impl Into<Listener>,
    handshakes: Option<Handshakes>,
    limits: ClientLimits,
) -> Clients {
    let port = port.into();
    let handshakes = handshakes.map(Arc::new);
    let (clients, receiver) = channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = clients.closed() => {}
            _ = accept_all(port, handshakes, limits, &clients) => {}
        }
    });
    ReceiverStream::new(receiver)
}

async fn accept_all(
    mut port: Listener,
    handshakes: Option<Arc<Handshakes>>,
    limits: ClientLimits,
    clients: &Sender<Client>,
) -> Option<()> {
    let mut has_warned = false;
    loop {
        let stream = match port.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                tracing::debug!(%error, "failed to accept a client");
                sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        if limits.connections.available_permits() == 0 && !has_warned {
            has_warned = true;
            tracing::warn!(
                "client connections have reached half of the open file limit, so new clients must \
                 wait; raise the limit (`ulimit -n`), or check for clients that open too many \
                 connections"
            );
        }
        let permit = limits.anonymous.acquire_permit(&limits.connections).await;
        let connection = limits.connection(&stream).await;
        let auth_state = Arc::clone(&connection.auth_state);
        let deadline = Instant::now() + FIRST_REQUEST_TIMEOUT;
        let client = move |stream| Client::new(stream, permit, connection, deadline);
        let Some(handshakes) = handshakes.clone() else {
            clients.send(client(Either::Left(stream))).await.ok()?;
            continue;
        };
        let clients = clients.clone();
        tokio::spawn(async move {
            let accepted = tokio::select! {
                accepted = timeout_at(deadline, handshakes.accept(stream)) => accepted,
                () = auth_state.closed() => return,
            };
            if let Ok(Some(stream)) = accepted {
                // Sending fails only if the server has stopped in the meantime.
                let _ = clients.send(client(stream)).await;
            }
        });
    }
}

impl ClientLimits {
    /// Registers an anonymous connection, waiting for a free slot if necessary.
    async fn connection(&self, stream: &Stream) -> Connection {
        let address = match stream {
            Either::Left(stream) => stream.peer_addr().ok().map(|peer| peer.ip().to_canonical()),
            Either::Right(_) => None,
        };
        let auth_state = self.anonymous.add(address).await;
        Connection {
            origin: Origin { address, connection: auth_state.number() },
            auth_state,
            request_budget: self.request_budget.for_new_connection(),
            response_budget: self.response_budget.for_new_connection(),
            common_name: None,
            is_tls: false,
        }
    }
}

/// Connection information that is attached to every request.
#[derive(Clone)]
pub(crate) struct Connection {
    /// The client's identity for fair queuing.
    pub origin: Origin,
    /// The authentication state.
    pub auth_state: Arc<AuthState>,
    /// The memory budget for incoming messages.
    pub request_budget: RequestBudget,
    /// The memory budget for unread responses.
    pub response_budget: MemoryBudget,
    /// The common name in the client certificate, which may identify a user.
    pub common_name: Option<Arc<str>>,
    /// Whether the connection uses TLS.
    pub is_tls: bool,
}

impl Connection {
    /// Returns the connection stored in a request's extensions.
    pub fn from_extensions(extensions: &Extensions) -> &Self {
        extensions.get().expect("every request should have a connection")
    }
}

/// A client's connection.
pub(crate) struct Client {
    stream: Transport,
    authority_filter: AuthorityFilter,
    /// The bytes read since the last pause, counted only while the client is anonymous.
    bytes_since_pause: usize,
    pause: Option<Pin<Box<Sleep>>>,
    _permit: OwnedSemaphorePermit,
    /// The deadline for completing the first request.
    pub(super) deadline: Instant,
    pub connection: Connection,
}

impl Client {
    fn new(
        stream: Transport,
        permit: OwnedSemaphorePermit,
        mut connection: Connection,
        deadline: Instant,
    ) -> Self {
        if let Either::Right(stream) = &stream {
            connection.common_name = tls::common_name(stream);
            connection.is_tls = true;
        }
        Self {
            stream,
            authority_filter: AuthorityFilter::new(),
            bytes_since_pause: 0,
            pause: None,
            _permit: permit,
            deadline,
            connection,
        }
    }

    /// Waits for the first bytes and returns whether the client uses HTTP/1. gRPC requires HTTP/2,
    /// whose preface starts with `PRI`.
    pub async fn is_http1(&self) -> bool {
        let mut prefix = [0; 3];
        match &self.stream {
            Either::Left(Either::Left(stream)) => match stream.peek(&mut prefix).await {
                Ok(count) => count > 0 && !b"PRI".starts_with(&prefix[..count]),
                Err(_) => false,
            },
            // Peeking is not available for a Unix domain socket, so its clients are treated as
            // HTTP/2 clients and wait until startup completes.
            Either::Left(Either::Right(_)) => false,
            Either::Right(stream) => stream.get_ref().1.alpn_protocol() != Some(b"h2"),
        }
    }

    /// Waits for the first bytes and returns whether they begin an HTTP/1 POST request. This can be
    /// detected only on a TCP connection without TLS.
    pub async fn is_post(&self) -> bool {
        let Either::Left(Either::Left(stream)) = &self.stream else {
            return false;
        };
        let mut prefix = [0; 4];
        stream.peek(&mut prefix).await.is_ok() && prefix == *b"POST"
    }

    fn stream(self: Pin<&mut Self>) -> Pin<&mut Transport> {
        Pin::new(&mut self.get_mut().stream)
    }
}

impl AsyncRead for Client {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        let before = buffer.filled().len();
        let Self { stream, authority_filter, .. } = &mut *self;
        ready!(authority_filter.poll_read(Pin::new(stream), context, buffer))?;
        if self.connection.auth_state.is_anonymous() {
            self.bytes_since_pause += buffer.filled().len() - before;
            if self.bytes_since_pause >= THROTTLE_BYTES {
                self.bytes_since_pause = 0;
                self.pause = Some(Box::pin(sleep(THROTTLE_DELAY)));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Client {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::config::Certificates;

    #[tokio::test(start_paused = true)]
    async fn stalled_handshake_is_disconnected() {
        let dir = tempfile::tempdir().expect("temp dir should be writable");
        let certificates = Certificates {
            certificate: dir.path().join("cert.pem"),
            key: dir.path().join("key.pem"),
            trusted: None,
            revoked: None,
            allowed: None,
            cipher_suites: vec![0x1301],
            is_self_signed: true,
        };
        let handshakes = Handshakes::new(certificates, vec!["localhost".into()], false);
        let port = TcpListener::bind("127.0.0.1:0").await.expect("a port should be available");
        let address = port.local_addr().expect("listener should be bound");
        let _clients = accept(
            port,
            Some(handshakes.expect("certificate should be generated")),
            client_limits(100),
        );
        let mut silent = TcpStream::connect(address).await.expect("server should be listening");
        let started_at = Instant::now();
        assert_eq!(silent.read(&mut [0]).await.expect("connection should close cleanly"), 0);
        assert_eq!(started_at.elapsed().as_secs(), FIRST_REQUEST_TIMEOUT.as_secs());
    }
}
