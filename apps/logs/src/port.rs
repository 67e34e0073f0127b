//! Serves RELP and HTTP on one port. The first byte selects the protocol: RELP starts with a digit
//! and HTTP with a letter. A website therefore cannot make a browser send data that is handled as
//! RELP.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use apps_common::{Acceptor, Io, LogThrottle, Port, serve_http, shutdown};
use axum::Router;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use crate::body::IO_TIMEOUT;
use crate::relp;
use crate::service::Service;

/// The maximum size of the request headers in bytes. This limit also applies to unauthenticated
/// clients.
const HEAD_BYTES_MAX: usize = 128 << 10;

/// Throttles the logging of RELP connection errors, because any client can cause them at will.
static RELP_ERRORS: LogThrottle = LogThrottle::every(Duration::from_secs(60));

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
    pub async fn run(self, port: Port, tls: Acceptor) -> ! {
        port.serve(tls, move |client| {
            // This timeout limits how long an unread response stays in memory.
            #[cfg(target_os = "linux")]
            client.set_send_timeout(IO_TIMEOUT);
            let disconnected = client.disconnected();
            self.clone()
                .serve_connection(client.stream, client.from, disconnected)
        })
        .await
    }

    /// Serves one client until it disconnects or times out. An HTTP connection is also closed when
    /// `disconnected` completes.
    pub async fn serve_connection(
        self,
        stream: impl Io,
        from: SocketAddr,
        disconnected: impl Future<Output = ()>,
    ) {
        // The buffer is used only to peek at the first byte. Larger reads bypass it.
        let mut stream = BufReader::with_capacity(1, stream);
        let arrived = shutdown::unless_draining(timeout(IO_TIMEOUT, stream.fill_buf()));
        let Some(Ok(Ok([first]))) = arrived.await else {
            return;
        };
        if !first.is_ascii_digit() {
            serve_http(stream, disconnected, self.router, HEAD_BYTES_MAX).await;
        } else if !from.ip().to_canonical().is_loopback() && !self.allows_anonymous().await {
            RELP_ERRORS.emit(format_args!(
                "rejected RELP connection from {from}: RELP is accepted only from loopback \
                 addresses, unless the cluster is known to require no authentication"
            ));
        } else if let Err(error) = relp::serve(&self.service, stream).await {
            self.service.metrics.count_error("relp", "closed");
            RELP_ERRORS.emit(format_args!("closing RELP connection from {from}: {error}"));
        }
    }

    async fn allows_anonymous(&self) -> bool {
        !self.is_relp_local
            && self.service.catch_up().await.is_ok()
            && !self.service.policy().requires_auth
    }
}
