//! Serves RELP and HTTP on one port. The first byte selects the protocol: RELP starts with a digit
//! and HTTP with a letter. A website therefore cannot make a browser send data that is handled as
//! RELP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use apps_group::{LogThrottle, Port, WatchedStream};
use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::relp;
use crate::service::Service;

/// The timeout for receiving a message, and for idle HTTP connections. It is longer than the
/// 90-second idle timeout of Go clients, so that these clients never send a request on a connection
/// that the server is about to close.
pub const IO_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum size of the request headers in bytes. This limit also applies to unauthenticated
/// clients.
const HEAD_BYTES_MAX: usize = 128 << 10;

/// Throttles the logging of RELP connection errors, because any client can cause them at will.
static BROKEN: LogThrottle = LogThrottle::every(Duration::from_secs(60));

/// The server for client connections.
#[derive(Clone)]
pub struct Server {
    /// The service that stores RELP messages.
    pub service: Arc<Service>,
    /// The HTTP routes.
    pub router: Router,
    /// Whether RELP, which has no authentication, is restricted to loopback clients.
    pub is_relp_local: bool,
}

impl Server {
    /// Accepts clients for the lifetime of the process.
    ///
    /// # Errors
    /// Returns an error if the listener cannot be configured.
    pub async fn run(self, listener: TcpListener) -> io::Result<()> {
        let mut port = Port::new(listener)?;
        loop {
            let (stream, from) = port.accept().await;
            // This timeout limits how long an unread response stays in memory. Setting it fails
            // only if the client has disconnected.
            #[cfg(target_os = "linux")]
            let _ = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(IO_TIMEOUT));
            let stream = WatchedStream::new(stream);
            let disconnected = stream.disconnected();
            tokio::spawn(self.clone().answer(stream, from, disconnected));
        }
    }

    /// Serves one client until it disconnects or times out. An HTTP connection is also closed when
    /// `disconnected` completes.
    pub async fn answer(
        self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        from: SocketAddr,
        disconnected: impl Future<Output = ()>,
    ) {
        // The buffer is used only to peek at the first byte. Larger reads bypass it.
        let mut stream = BufReader::with_capacity(1, stream);
        let Ok(Ok([first])) = timeout(IO_TIMEOUT, stream.fill_buf()).await else {
            return;
        };
        if !first.is_ascii_digit() {
            let mut http = http1::Builder::new();
            http.timer(TokioTimer::new())
                .header_read_timeout(IO_TIMEOUT)
                .max_buf_size(HEAD_BYTES_MAX);
            let router = TowerToHyperService::new(self.router);
            let connection = http.serve_connection(TokioIo::new(stream), router);
            // A broken client connection is not a server error.
            tokio::select! {
                _ = connection.with_upgrades() => {}
                () = disconnected => {}
            }
        } else if self.is_relp_local && !from.ip().to_canonical().is_loopback() {
            BROKEN.emit(format_args!(
                "rejected RELP connection from {from}: with --user-file, RELP is accepted only \
                 from loopback addresses"
            ));
        } else if let Err(error) = relp::serve(&self.service, stream).await {
            BROKEN.emit(format_args!("closing RELP connection from {from}: {error}"));
        }
    }
}
