//! An HTTP server on a thread of its own, so that it responds even while the application is busy.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use littleraft::config::Tls;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::Routes;
use crate::http::Io;

/// The limit of connections, so that clients cannot take the file descriptors of the replica.
const CONNECTIONS_MAX: usize = 192;
const HEADER_BYTES_MAX: usize = 16 << 10;
/// The timeout of the TLS handshake, and of the request headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff after a failed `accept`, which usually means that the process has too many files.
const BACKOFF: Duration = Duration::from_millis(100);
/// The time for sending the last frames of the dashboard, which show why the replica has stopped.
const LINGER: Duration = Duration::from_millis(200);
/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 22;

pub(super) struct Server {
    encryption: Encryption,
    all_routes: Router,
    /// The routes for a connection that lacks TLS or a certificate.
    public_routes: Router,
}

pub(super) enum Encryption {
    /// Only the public routes work without TLS.
    Required { tls: Tls, needs_certificate: bool },
    /// A client may use one of these tokens as a secret, if it is long enough.
    WithTokens(Vec<String>),
}

struct Connection {
    /// Its error concerns only the client.
    task: JoinHandle<io::Result<()>>,
    priority: Arc<Mutex<Priority>>,
}

/// The order in which connections are closed at the limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Unauthenticated,
    /// The request has valid credentials, and its response has not begun.
    Pending,
    Responding,
}

/// Raises the priority of each connection whose request reaches `routes`, which the caller must
/// authenticate.
pub(super) fn prioritize(routes: Router) -> Router {
    routes.route_layer(from_fn(async |request: Request, next: Next| {
        // The connections of an application's own server have no priority.
        let Some(priority) = request.extensions().get::<Arc<Mutex<Priority>>>().cloned() else {
            return next.run(request).await;
        };
        *priority.lock() = Priority::Pending;
        let response = next.run(request).await;
        *priority.lock() = Priority::Responding;
        response
    }))
}

impl Server {
    pub fn new(routes: Routes, encryption: Encryption) -> Self {
        let reason = "this request needs TLS and a client certificate; check --peer-cert-file";
        Self {
            encryption,
            all_routes: routes.public.clone().merge(routes.protected),
            public_routes: routes.public.fallback((StatusCode::UNAUTHORIZED, reason)),
        }
    }

    /// Serves until `stopped` resolves.
    pub fn spawn(
        self,
        listener: std::net::TcpListener,
        stopped: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build()?;
        listener.set_nonblocking(true)?;
        let listener = {
            let _context = runtime.enter();
            TcpListener::from_std(listener)?
        };
        let serve = async move {
            tokio::select! {
                () = Arc::new(self).accept(listener) => {}
                () = stopped => {}
            }
            sleep(LINGER).await;
        };
        let thread = thread::Builder::new().name("admin".into());
        thread.spawn(move || runtime.block_on(serve)).map(drop)
    }

    /// At the limit, a new connection replaces the oldest one with the lowest priority, so that
    /// unauthenticated clients can neither block a liveness probe nor interrupt a backup.
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let mut connections = Vec::<Connection>::new();
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(BACKOFF).await;
                continue;
            };
            connections.retain(|connection| !connection.task.is_finished());
            if connections.len() == CONNECTIONS_MAX {
                let lowest =
                    (0..CONNECTIONS_MAX).min_by_key(|&at| *connections[at].priority.lock());
                connections.remove(lowest.unwrap_or(0)).task.abort();
            }
            let priority = Arc::new(Mutex::new(Priority::Unauthenticated));
            let task = tokio::spawn(Arc::clone(&self).serve(stream, Arc::clone(&priority)));
            connections.push(Connection { task, priority });
            // Let the connections make progress during a flood.
            yield_now().await;
        }
    }

    /// Serves one request, so that an unauthenticated client cannot keep its connection.
    async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        priority: Arc<Mutex<Priority>>,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let (stream, routes) = timeout(HEADER_TIMEOUT, self.handshake(stream)).await??;
        let routes = TowerToHyperService::new(routes);
        let service = service_fn(|mut request: Request<_>| {
            request.extensions_mut().insert(Arc::clone(&priority));
            routes.call(request)
        });
        let connection = http1::Builder::new()
            .keep_alive(false)
            .max_buf_size(HEADER_BYTES_MAX)
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service);
        connection.await.map_err(io::Error::other)
    }

    /// Returns the decrypted stream, and the routes that it may use.
    async fn handshake(&self, stream: TcpStream) -> io::Result<(Box<dyn Io>, Router)> {
        let (tls, plain_routes, needs_certificate) = match &self.encryption {
            Encryption::Required { tls, needs_certificate } => {
                (tls.clone(), &self.public_routes, *needs_certificate)
            }
            Encryption::WithTokens(tokens) => {
                let secrets = tokens.iter().filter(|token| Tls::is_valid_secret(token));
                (Tls::from_secrets(secrets), &self.all_routes, false)
            }
        };
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first != [HANDSHAKE] {
            return Ok((Box::new(stream), plain_routes.clone()));
        }
        let acceptor = TlsAcceptor::from(Arc::new(tls.server_config()?));
        let stream = acceptor.accept(stream).await?;
        let is_anonymous = stream.get_ref().1.peer_certificates().is_none();
        let routes =
            if is_anonymous && needs_certificate { &self.public_routes } else { &self.all_routes };
        Ok((Box::new(stream), routes.clone()))
    }
}
