//! Serves HTTP on one connection. Request headers are read before authentication, so they are
//! subject to strict limits.

use std::pin::pin;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;

use crate::shutdown;
use crate::tls::Io;

/// The timeout for receiving complete request headers, which also closes idle connections. It is
/// longer than the 90-second idle timeout of Go clients, so that these clients never send a request
/// on a connection that the server is about to close.
pub const HTTP_TIMEOUT: Duration = Duration::from_secs(120);

/// Serves requests until the connection is closed or `disconnected` completes. During a shutdown,
/// the connection is closed after the current request.
///
/// `max_header_bytes` limits the size of the request headers. The last read from the socket may
/// exceed it slightly.
pub async fn serve_http(
    stream: impl Io,
    disconnected: impl Future<Output = ()>,
    router: Router,
    max_header_bytes: usize,
) {
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HTTP_TIMEOUT)
        .max_buf_size(max_header_bytes)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router))
        .with_upgrades();
    let served = async {
        let mut connection = pin!(connection);
        tokio::select! {
            biased;
            result = &mut connection => return result,
            () = shutdown::draining() => connection.as_mut().graceful_shutdown(),
        }
        connection.await
    };
    // A broken client connection is not a server error.
    tokio::select! {
        _ = served => {}
        () = disconnected => {}
    }
}
