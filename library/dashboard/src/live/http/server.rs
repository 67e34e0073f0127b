//! An HTTP server on a thread of its own.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// The limit of connections, so that clients cannot take the file descriptors of the replica.
const CONNECTIONS_MAX: usize = 192;
/// The time after which an idle connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff after a failed `accept`, which usually means that the process has too many files.
const BACKOFF: Duration = Duration::from_millis(100);
/// The time for sending the last frames, which show why the replica has stopped.
const LINGER: Duration = Duration::from_millis(200);

/// Serves `router` until `stopped` resolves.
pub fn spawn_server(
    listener: std::net::TcpListener,
    router: Router,
    stopped: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    listener.set_nonblocking(true)?;
    let listener = {
        let _context = runtime.enter();
        TcpListener::from_std(listener)?
    };
    std::thread::spawn(move || {
        runtime.spawn(accept(listener, router));
        runtime.block_on(async {
            stopped.await;
            tokio::time::sleep(LINGER).await;
        });
    });
    Ok(())
}

async fn accept(listener: TcpListener, router: Router) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(BACKOFF).await;
            continue;
        };
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .serve_connection(
                TokioIo::new(stream),
                TowerToHyperService::new(router.clone()),
            );
        // A failed connection concerns only its client.
        tokio::spawn(async move { drop((connection.await, permit)) });
    }
}
