//! Client connections.

use apps_common::{Acceptor, Port, serve_http};
use axum::Router;

/// The maximum size of the request headers in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Serves clients on `port` for the lifetime of the process.
pub async fn serve(port: Port, tls: Acceptor, router: Router) -> ! {
    port.serve(tls, move |client| {
        let disconnected = client.disconnected();
        serve_http(client.stream, disconnected, router.clone(), HEAD_BYTES_MAX)
    })
    .await
}
