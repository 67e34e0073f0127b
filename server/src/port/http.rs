//! Serves HTTP/1 and HTTP/2 on client connections, enforcing their limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::Entry;
use axum::http::{Method, Version, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::FutureExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;

use super::anonymous::RequestGuard;
use super::coalesce::Coalescing;
use super::connections::{Client, Clients, Connection};
use super::handler::Handler;
use super::request_memory::{Framing, Json};
use super::response_memory;

/// The maximum number of concurrent requests per connection. Clients queue any further requests
/// themselves.
const STREAMS_MAX: u32 = 10_000;
/// The HTTP/2 connection window. The window does not limit memory use, because incoming data is
/// read immediately. The window must be large, because the HTTP/2 library counts each small frame
/// as 256 bytes and disconnects a client whose burst of frames exceeds half of the window.
const WINDOW_BYTES: u32 = 256 << 20;
/// The maximum size of HTTP/1 request headers.
const HEADER_BYTES_MAX: usize = 64 << 10;
/// The interval between HTTP/2 pings on an idle connection.
const PING_INTERVAL: Duration = Duration::from_secs(60);
/// The grace period between announcing the shutdown of an idle connection and closing it. A request
/// that is already in flight is still served.
const GOAWAY_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Serves a port's clients until `stop` is canceled, and then waits for in-flight requests.
/// `streams_max` can lower the limit on concurrent requests per connection.
pub(crate) async fn serve(
    mut clients: Clients,
    handler: Handler,
    streams_max: Option<u32>,
    stop: CancellationToken,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(client) = clients.next() => {
                connections.spawn(serve_client(client, handler.clone(), streams_max, stop.clone()));
            }
            Some(_) = connections.join_next() => {}
            () = stop.cancelled() => break,
        }
    }
    drop(clients);
    while connections.join_next().await.is_some() {}
}

/// Serves one client. The connection is closed if it is evicted or if its first request does not
/// complete in time.
pub(crate) async fn serve_client(
    client: Client,
    handler: Handler,
    streams_max: Option<u32>,
    stop: CancellationToken,
) {
    // Extend the deadline, because it may have expired while the client was waiting for the server
    // to start.
    let deadline = client.deadline.max(Instant::now() + GOAWAY_GRACE_PERIOD);
    let connection = Arc::new(ConnectionState {
        connection: client.connection.clone(),
        handler,
        has_sent_request: AtomicBool::new(false),
        uses_grpc: AtomicBool::new(false),
    });
    let service = service_fn(|request| Arc::clone(&connection).handle(request));
    let state = Arc::clone(&connection);
    let stream = Coalescing::new(client, move || state.may_buffer());
    let mut flusher = std::pin::pin!(stream.run());
    let builder = builder(streams_max);
    let mut served = Box::pin(builder.serve_connection(TokioIo::new(stream), service));
    let auth_state = &connection.connection.auth_state;
    tokio::select! {
        _ = &mut served => return,
        _ = &mut flusher => return,
        () = auth_state.closed() => return,
        () = connection.first_request_timeout(deadline) => {}
        () = stop.cancelled() => {}
    }
    served.as_mut().graceful_shutdown();
    tokio::select! {
        _ = served => {}
        _ = flusher => {}
        () = auth_state.closed() => {}
        () = connection.first_request_timeout(deadline + GOAWAY_GRACE_PERIOD) => {}
    }
}

fn builder(streams_max: Option<u32>) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(HEADER_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .max_concurrent_streams(STREAMS_MAX.min(streams_max.unwrap_or(STREAMS_MAX)))
        // Allow a client to reset all of its concurrent requests at once, because their deadlines
        // may expire together. A limit is still needed, because a client could otherwise open and
        // reset streams faster than the server drops them.
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .initial_connection_window_size(WINDOW_BYTES);
    builder
}

/// The state shared by the requests of one connection.
struct ConnectionState {
    connection: Connection,
    handler: Handler,
    /// Whether any request has been fully received or answered.
    has_sent_request: AtomicBool,
    uses_grpc: AtomicBool,
}

impl ConnectionState {
    fn handle(
        self: Arc<Self>,
        mut request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response, !>> {
        let Connection { auth_state, request_budget, .. } = &self.connection;
        let anonymous = auth_state.count_request().map(Arc::new);
        let framing = if is_grpc(&request) {
            self.uses_grpc.store(true, Ordering::Relaxed);
            match request.headers_mut().entry("grpc-encoding") {
                Entry::Occupied(encoding) if encoding.get() == "gzip" => {
                    encoding.remove();
                    Framing::GrpcGzip
                }
                _ => Framing::Grpc,
            }
        } else {
            Framing::Json(Json::default())
        };
        let (mut head, body) = request.into_parts();
        head.extensions.insert(self.connection.clone());
        let (messages, reader) = request_budget.split(Body::new(body), framing, auth_state);
        let mut reader = Box::pin(reader);
        let mut handling = self.handler.run(Request::from_parts(head, messages));
        // The request is not part of this future, which keeps the task small.
        async move {
            let early = tokio::select! {
                biased;
                () = &mut reader => None,
                response = &mut handling => Some(response),
            };
            self.has_sent_request.store(true, Ordering::Relaxed);
            let response = match early {
                // A streaming request continues to send messages after its response has started.
                Some(response) => {
                    let anonymous = anonymous.clone();
                    tokio::spawn(reader.map(|()| drop(anonymous)));
                    response
                }
                None => handling.await,
            };
            let response = response_memory::hold(response);
            Ok(match anonymous {
                Some(guard) if self.connection.auth_state.is_anonymous() => {
                    response.map(|body| until_sent(body, guard))
                }
                _ => response,
            })
        }
    }

    /// Returns whether responses may be buffered. HTTP/1 has no concurrent responses to combine,
    /// and the buffer of an anonymous client would not count against its limits.
    fn may_buffer(&self) -> bool {
        self.uses_grpc.load(Ordering::Relaxed) && !self.connection.auth_state.is_anonymous()
    }

    /// Completes at `deadline` if the client has made no request by then. Otherwise, never
    /// completes.
    async fn first_request_timeout(&self, deadline: Instant) {
        sleep_until(deadline).await;
        if self.has_sent_request.load(Ordering::Relaxed) {
            std::future::pending().await
        }
    }
}

/// Counts a request as in flight until its response has been sent. Attaching the guard to the body
/// is not enough, because the HTTP library drops the body before sending the last bytes.
fn until_sent(body: Body, guard: Arc<RequestGuard>) -> Body {
    struct Unsent {
        bytes: Bytes,
        _guard: Arc<RequestGuard>,
    }
    impl AsRef<[u8]> for Unsent {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    Body::new(body.map_frame(move |frame| {
        frame.map_data(|bytes| Bytes::from_owner(Unsent { bytes, _guard: Arc::clone(&guard) }))
    }))
}

/// Returns whether a request is gRPC. gRPC-Web is a different protocol and does not match.
pub(crate) fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    let variant = content_type.and_then(|value| value.as_bytes().strip_prefix(b"application/grpc"));
    (request.version(), request.method()) == (Version::HTTP_2, &Method::POST)
        && matches!(variant, Some([] | [b'+' | b';', ..]))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::{pause, timeout};

    use super::*;
    use crate::port::connections::{FIRST_REQUEST_TIMEOUT, accept, client_limits};

    /// The HTTP/2 connection preface, followed by an empty SETTINGS frame.
    const HTTP_2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

    /// Sends `bytes`, reads `response_bytes` bytes, and returns whether the server then disconnects
    /// within twice the first-request timeout.
    async fn is_disconnected(bytes: &[u8], response_bytes: usize) -> bool {
        let port = TcpListener::bind("127.0.0.1:0").await.expect("a port should be available");
        let address = port.local_addr().expect("listener should be bound");
        let mut peer = TcpStream::connect(address).await.expect("server should be listening");
        peer.write_all(bytes).await.expect("write should succeed");
        let client = accept(port, None, client_limits(100)).next().await;
        let client = client.expect("client should be accepted");
        let handler = Handler::from_service(axum::Router::new());
        let served = tokio::spawn(serve_client(client, handler, None, <_>::default()));
        let received = peer.read_exact(&mut vec![0; response_bytes]).await;
        received.expect("server should respond");
        pause();
        timeout(2 * FIRST_REQUEST_TIMEOUT, served).await.is_ok()
    }

    #[tokio::test]
    async fn incomplete_first_request_is_disconnected() {
        assert!(is_disconnected(b"GET /hea", 0).await);
    }

    #[tokio::test]
    async fn idle_http2_connection_is_disconnected() {
        assert!(is_disconnected(HTTP_2, 1).await);
    }

    #[tokio::test]
    async fn connection_may_idle_after_first_request() {
        assert!(!is_disconnected(b"GET / HTTP/1.1\r\nHost: test\r\n\r\n", 1).await);
    }
}
