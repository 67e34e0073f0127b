//! The time in which the store is read or fetched, which takes minutes if it is large. The server's ports answer `/livez` then, and systemd
//! hears that the start goes on, so that nobody ends the server as hung.
//!
//! Connections of gRPC wait, so that their clients use other members meanwhile.

use std::time::Duration;

use axum::Router;
use axum::http::{StatusCode, header};
use axum::routing::get;
use sd_notify::NotifyState;
use tokio::sync::mpsc::channel;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::codegen::tokio_stream::StreamExt;

use super::notify;
use crate::port::connections::{Client, Clients};
use crate::port::http::serve_client;

/// The time in which systemd must hear of the server again.
const PATIENCE: Duration = Duration::from_secs(60);
const NEWS_INTERVAL: Duration = Duration::from_secs(10);

/// The time before the server is open. It ends when this is dropped.
pub(crate) struct Early {
    is_open: watch::Sender<bool>,
    news: AbortHandle,
}

impl Early {
    /// Begins that time, and tells systemd so.
    pub fn begin() -> Self {
        let extend = || notify(NotifyState::ExtendTimeoutUsec(PATIENCE.as_micros() as u32));
        extend();
        let news = tokio::spawn(async move {
            loop {
                sleep(NEWS_INTERVAL).await;
                extend();
            }
        });
        Self {
            is_open: watch::Sender::new(false),
            news: news.abort_handle(),
        }
    }

    /// Answers those clients of a port that ask for pages early. Returns all others, who wait until the server is open.
    pub fn answer(&self, mut clients: Clients) -> Clients {
        let (waiting, served) = channel(1);
        let is_open = self.is_open.subscribe();
        tokio::spawn(async move {
            loop {
                let client = tokio::select! {
                    client = clients.next() => client,
                    () = waiting.closed() => return,
                };
                let Some(client) = client else { return };
                let (waiting, is_open) = (waiting.clone(), is_open.clone());
                tokio::spawn(async move {
                    if let Some(client) = answer_early(client, is_open).await {
                        // Nobody takes it if the server has stopped meanwhile.
                        let _ = waiting.send(client).await;
                    }
                });
            }
        });
        Clients::new(served)
    }
}

impl Drop for Early {
    fn drop(&mut self) {
        self.news.abort();
        self.is_open.send_replace(true);
    }
}

/// Answers a client that asks for pages while the server isn't open. Returns any other client once it is.
async fn answer_early(client: Client, mut is_open: watch::Receiver<bool>) -> Option<Client> {
    let is_early = tokio::select! {
        biased;
        _ = is_open.wait_for(|open| *open) => false,
        true = client.asks_for_pages() => true,
        () = client.connection.login.closed() => return None,
    };
    if !is_early {
        return Some(client);
    }
    serve_client(client, pages(), None, CancellationToken::new()).await;
    None
}

/// Returns the pages. Each answer ends its connection, since the next request is for the open server.
fn pages() -> Router {
    let end = [(header::CONNECTION, "close")];
    let starting = (
        StatusCode::SERVICE_UNAVAILABLE,
        end.clone(),
        "the server starts: it reads its store\n",
    );
    Router::new()
        .route("/livez", get(move || async move { (end, "ok\n") }))
        .fallback(move || async move { starting })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;
    use crate::port::connections::{accept, places};

    const TIMEOUT: Duration = Duration::from_secs(20);

    async fn page(port: std::net::SocketAddr, path: &str) -> String {
        let mut client = TcpStream::connect(port).await.expect("it listens");
        let request = format!("GET {path} HTTP/1.1\r\nHost: test\r\n\r\n");
        let sent = client.write_all(request.as_bytes()).await;
        sent.expect("it is sent");
        let mut answer = String::new();
        let read = timeout(TIMEOUT, client.read_to_string(&mut answer)).await;
        read.expect("the connection ends").expect("it is text");
        answer
    }

    #[tokio::test]
    async fn pages_are_answered_while_the_server_starts_and_grpc_waits() {
        let port = TcpListener::bind("127.0.0.1:0").await.expect("it is free");
        let address = port.local_addr().expect("it is bound");
        let early = Early::begin();
        let mut clients = early.answer(accept(port, None, places(100)));
        let mut grpc = TcpStream::connect(address).await.expect("it listens");
        let preface = grpc.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
        preface.expect("it is sent");

        assert!(page(address, "/livez").await.starts_with("HTTP/1.1 200"));
        assert!(page(address, "/readyz").await.starts_with("HTTP/1.1 503"));
        let waiting = timeout(Duration::from_millis(50), clients.next()).await;
        assert!(waiting.is_err(), "it was accepted early");

        drop(early);
        let client = timeout(TIMEOUT, clients.next()).await;
        let mut client = client.expect("it is accepted").expect("the port is open");
        let mut begin = [0; 3];
        let read = client.read_exact(&mut begin).await;
        read.expect("nothing is lost");
        assert_eq!(&begin, b"PRI");
    }
}
