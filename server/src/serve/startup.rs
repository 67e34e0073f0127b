//! The startup phase, in which the store is loaded and the member enters its cluster. This phase
//! can take minutes, so a supervisor could conclude that the server has hung and kill it. To
//! prevent that, the server answers `/livez` and extends systemd's startup timeout. The other
//! endpoints report why the member is not ready.
//!
//! gRPC connections and gateway requests are left pending until startup completes, so that their
//! clients wait or use other members. If the member cannot enter its cluster within the request
//! timeout, gateway requests fail and gRPC connections are closed. A gRPC error would be worse,
//! because clients send a share of their requests to every endpoint that accepts a connection.
//!
//! While a repair waits for the other members, the server rejects all requests with the reason.

use std::cell::Cell;
use std::time::Duration;

use axum::Router;
use sd_notify::NotifyState;
use tokio::sync::mpsc::channel;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::sleep;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;

use super::notify;
use crate::api::unavailable;
use crate::port::connections::{Client, Clients};
use crate::port::handler::Handler;
use crate::port::http::serve_client;

/// The amount by which each notification extends systemd's startup timeout.
const TIMEOUT_EXTENSION: Duration = Duration::from_secs(60);
const EXTENSION_INTERVAL: Duration = Duration::from_secs(10);

/// A guard for the startup phase, which ends when the guard is dropped.
pub(crate) struct StartupGuard {
    /// The router for all requests, once a repair or a pause has closed the store.
    store_closed: watch::Sender<Option<Router>>,
    /// Why the member is not serving yet.
    reason: watch::Sender<String>,
    /// Canceled once clients no longer wait for the end of the phase.
    overdue: CancellationToken,
    ended: CancellationToken,
    has_waited: Cell<bool>,
    timeout_extender: AbortHandle,
}

impl StartupGuard {
    /// Begins the startup phase and notifies systemd.
    pub fn begin() -> Self {
        let extend =
            || notify(NotifyState::ExtendTimeoutUsec(TIMEOUT_EXTENSION.as_micros() as u32));
        extend();
        let timeout_extender = tokio::spawn(async move {
            loop {
                sleep(EXTENSION_INTERVAL).await;
                extend();
            }
        });
        Self {
            store_closed: watch::Sender::new(None),
            reason: watch::Sender::new("loading the store".into()),
            overdue: CancellationToken::new(),
            ended: CancellationToken::new(),
            has_waited: Cell::new(false),
            timeout_extender: timeout_extender.abort_handle(),
        }
    }

    /// Reports to clients and to systemd that the member is waiting for other members.
    pub fn report_wait(&self, reason: String) {
        if !self.has_waited.replace(true) {
            notify(NotifyState::Ready);
        }
        self.reason.send_replace(reason);
    }

    /// Rejects the clients that are waiting, and all further ones until the phase ends.
    pub fn reject_clients(&self) {
        self.overdue.cancel();
    }

    /// Serves all clients with `router` until the phase ends, and notifies systemd.
    pub fn serve_while_closed(&self, router: Router) {
        self.store_closed.send_replace(Some(router));
        notify(NotifyState::Ready);
    }

    /// Serves HTTP endpoints on a port during startup. Returns all other connections, which are
    /// held until startup completes.
    pub fn intercept(&self, mut clients: Clients) -> Clients {
        let (waiting, receiver) = channel(1);
        let reason = self.reason.subscribe();
        let reason = move || format!("the server is starting: {}", *reason.borrow());
        let phase = Phase {
            router: unavailable::router(reason),
            store_closed: self.store_closed.subscribe(),
            overdue: self.overdue.clone(),
            ended: self.ended.clone(),
        };
        tokio::spawn(async move {
            loop {
                let client = tokio::select! {
                    client = clients.next() => client,
                    () = waiting.closed() => return,
                };
                let Some(client) = client else { return };
                let waiting = waiting.clone();
                let phase = phase.clone();
                tokio::spawn(async move {
                    if let Some(client) = serve_early(client, phase).await {
                        // Sending fails only if the server has stopped in the meantime.
                        let _ = waiting.send(client).await;
                    }
                });
            }
        });
        Clients::new(receiver)
    }
}

impl Drop for StartupGuard {
    fn drop(&mut self) {
        self.timeout_extender.abort();
        self.ended.cancel();
    }
}

/// The state of the startup phase, as a connection observes it.
#[derive(Clone)]
struct Phase {
    router: Router,
    store_closed: watch::Receiver<Option<Router>>,
    overdue: CancellationToken,
    ended: CancellationToken,
}

/// Handles a client that connects during startup. While the store is closed, every client is served
/// here. Otherwise, only HTTP/1 clients of the monitoring endpoints are. A gRPC or gateway client
/// is returned once startup completes, or rejected if startup is overdue.
async fn serve_early(client: Client, mut phase: Phase) -> Option<Client> {
    let ended = phase.ended;
    let store_closed = phase.store_closed.wait_for(Option::is_some);
    let closed_router = async { store_closed.await.ok()?.clone() };
    let startup_router = async {
        let is_http1 = client.is_http1().await;
        if !is_http1 || client.is_post().await {
            phase.overdue.cancelled().await;
        }
        is_http1.then_some(phase.router)
    };
    let router = tokio::select! {
        biased;
        () = ended.cancelled() => None,
        Some(router) = closed_router => Some(router),
        router = startup_router => Some(router?),
        () = client.connection.auth_state.closed() => return None,
    };
    let Some(router) = router else {
        return Some(client);
    };
    // An HTTP/1 connection closes after one response, and closing it earlier could drop a request.
    let stop = tokio::select! {
        is_http1 = client.is_http1() => if is_http1 { CancellationToken::new() } else { ended },
        () = client.connection.auth_state.closed() => return None,
    };
    serve_client(client, Handler::from_service(router), None, stop).await;
    None
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;
    use crate::port::connections::{accept, client_limits};

    const TIMEOUT: Duration = Duration::from_secs(20);

    async fn http_get(port: std::net::SocketAddr, path: &str) -> String {
        let mut client = TcpStream::connect(port).await.expect("server should be listening");
        let request = format!("GET {path} HTTP/1.1\r\nHost: test\r\n\r\n");
        let sent = client.write_all(request.as_bytes()).await;
        sent.expect("write should succeed");
        let mut response = String::new();
        let read = timeout(TIMEOUT, client.read_to_string(&mut response)).await;
        read.expect("connection should close").expect("response should be UTF-8");
        response
    }

    #[tokio::test]
    async fn http_is_served_during_startup_while_grpc_waits() {
        let port = TcpListener::bind("127.0.0.1:0").await.expect("a port should be available");
        let address = port.local_addr().expect("listener should be bound");
        let startup = StartupGuard::begin();
        let mut clients = startup.intercept(accept(port, None, client_limits(100)));
        let mut grpc = TcpStream::connect(address).await.expect("server should be listening");
        let preface = grpc.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
        preface.expect("write should succeed");

        assert!(http_get(address, "/livez").await.starts_with("HTTP/1.1 200"));
        assert!(http_get(address, "/readyz").await.starts_with("HTTP/1.1 503"));
        let waiting = timeout(Duration::from_millis(50), clients.next()).await;
        assert!(waiting.is_err(), "gRPC connection was accepted during startup");

        drop(startup);
        let client = timeout(TIMEOUT, clients.next()).await;
        let mut client =
            client.expect("connection should be accepted").expect("port should be open");
        let mut prefix = [0; 3];
        let read = client.read_exact(&mut prefix).await;
        read.expect("preface should be preserved");
        assert_eq!(&prefix, b"PRI");
    }
}
