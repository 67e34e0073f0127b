//! An HTTP server that, unlike `axum::serve`, limits its connections and closes idle ones, so that
//! clients cannot take the file descriptors that the replica needs.

use std::pin::pin;
use std::time::Duration;

use axum::Router;
use axum::serve::Listener;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Half of Linux's default limit of open files. Further clients wait in the kernel's queue.
const CONNECTIONS_MAX: usize = 512;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves requests until `shutdown` completes, and then finishes those in progress.
pub async fn serve(mut listener: TcpListener, routes: Router, shutdown: impl Future<Output = ()>) {
    let mut shutdown = pin!(shutdown);
    let (running, stopped) = watch::channel(());
    let mut connections = JoinSet::new();
    loop {
        let has_room = connections.len() < CONNECTIONS_MAX;
        tokio::select! {
            (stream, _) = Listener::accept(&mut listener), if has_room => {
                connections.spawn(serve_connection(stream, routes.clone(), stopped.clone()));
            }
            Some(_) = connections.join_next() => {}
            () = &mut shutdown => break,
        }
    }
    drop((listener, running));
    while connections.join_next().await.is_some() {}
}

/// An error affects only this connection's client.
async fn serve_connection(
    stream: TcpStream,
    routes: Router,
    mut stopped: watch::Receiver<()>,
) -> hyper::Result<()> {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    let service = TowerToHyperService::new(routes);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        result = &mut connection => return result,
        _ = stopped.changed() => connection.as_mut().graceful_shutdown(),
    }
    connection.await
}
