//! Client connections. Request headers are read before authentication, so they are subject to
//! strict limits.

use std::time::Duration;

use apps_group::{Port, WatchedStream};
use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;

/// The maximum size of the request headers in bytes. The last read from the socket may exceed this
/// limit slightly.
const HEAD_MAX: usize = 64 << 10;
/// The timeout for receiving complete request headers, which also closes idle connections.
pub const IDLE_MAX: Duration = Duration::from_secs(120);

/// Serves clients on `port` for the lifetime of the process.
pub async fn serve(mut port: Port, router: Router) -> ! {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_MAX);
    http.max_buf_size(HEAD_MAX);
    loop {
        let (stream, _) = port.accept().await;
        // Nagle's algorithm would delay streamed responses. Disabling it fails only if the client
        // has disconnected.
        let _ = stream.set_nodelay(true);
        let router = TowerToHyperService::new(router.clone());
        let stream = WatchedStream::new(stream);
        let disconnected = stream.disconnected();
        let connection = http.serve_connection(TokioIo::new(stream), router);
        tokio::spawn(async {
            // A broken client connection is not a server error.
            tokio::select! {
                _ = connection => {}
                () = disconnected => {}
            }
        });
    }
}
