//! A `Cluster` that uses the service's own HTTP port and tokio runtime.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Mutex;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{Request, StatusCode};
use axum::routing::post;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use little_raft::Cluster;
use little_raft::cluster::{Codec, Inbox, Message, MessageClass, Reply};
use tokio::sync::{mpsc, oneshot};

const MESSAGE_BYTES: usize = 2 << 20;
const BATCH: usize = 32;

pub struct Http {
    /// The library calls the transport on its own threads, which are outside the runtime.
    runtime: tokio::runtime::Handle,
    client: Client<HttpConnector, Body>,
    /// Each class has its own queue, so that a snapshot does not delay heartbeats.
    queues: Mutex<BTreeMap<(String, MessageClass), mpsc::Sender<Message>>>,
    routes: Option<oneshot::Sender<axum::Router>>,
}

impl Http {
    /// Returns the transport, and the routes to serve once the replica has started it. Anyone who
    /// can reach these routes controls the cluster, so protect them.
    pub fn new() -> (Self, oneshot::Receiver<axum::Router>) {
        let (runtime, (routes, started)) = (tokio::runtime::Handle::current(), oneshot::channel());
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        let (queues, routes) = (Mutex::default(), Some(routes));
        (
            Self {
                runtime,
                client,
                queues,
                routes,
            },
            started,
        )
    }
}

impl Cluster for Http {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        let deliver = |State(inbox): State<Inbox>, body: Bytes| async move {
            let messages = Vec::<Message>::from_bytes(body).or(Err(StatusCode::BAD_REQUEST));
            messages.map(|messages| messages.into_iter().for_each(|it| inbox.deliver(it)))
        };
        let respond = |State(inbox): State<Inbox>, body: Bytes| async move {
            inbox.respond(body).await.or(Err(StatusCode::BAD_GATEWAY))
        };
        let routes = axum::Router::new()
            .route("/raft/messages", post(deliver))
            .route("/raft/request", post(respond))
            .layer(DefaultBodyLimit::max((BATCH + 1) * MESSAGE_BYTES));
        let sent = self
            .routes
            .take()
            .map(|it| it.send(routes.with_state(inbox)));
        Ok(sent.and_then(Result::ok).ok_or(ErrorKind::BrokenPipe)?)
    }

    fn send(&self, address: &str, message: Box<Message>) {
        let mut queues = self.queues.lock().expect("lock should not be poisoned");
        let queue = queues
            .entry((address.into(), message.class()))
            .or_insert_with(|| {
                let (client, url) = (
                    self.client.clone(),
                    format!("http://{address}/raft/messages"),
                );
                let ((queue, mut queued), mut batch) = (mpsc::channel(256), Vec::new());
                self.runtime.spawn(async move {
                    while queued.recv_many(&mut batch, BATCH).await > 0 {
                        let body = std::mem::take(&mut batch).to_bytes();
                        drop(exchange(&client, &url, body, Duration::from_secs(10)).await);
                    }
                });
                queue
            });
        // The library retransmits lost messages.
        drop(queue.try_send(*message));
    }

    fn request(&self, address: &str, request: Bytes, timeout: Duration, reply: Reply) {
        let (client, url) = (
            self.client.clone(),
            format!("http://{address}/raft/request"),
        );
        self.runtime
            .spawn(async move { reply(exchange(&client, &url, request, timeout).await) });
    }

    fn max_message_bytes(&self) -> usize {
        MESSAGE_BYTES
    }
}

async fn exchange(
    client: &Client<HttpConnector, Body>,
    url: &str,
    body: Bytes,
    timeout: Duration,
) -> io::Result<Bytes> {
    let request = Request::post(url)
        .body(body.into())
        .map_err(io::Error::other)?;
    let response = async {
        let response = client.request(request).await.map_err(|error| {
            // Only `ConnectionRefused` means that the request was definitely not delivered.
            let kind = error.is_connect().then_some(ErrorKind::ConnectionRefused);
            io::Error::new(kind.unwrap_or(ErrorKind::Other), error)
        })?;
        if !response.status().is_success() {
            return Err(io::Error::other(response.status().to_string()));
        }
        to_bytes(Body::new(response.into_body()), MESSAGE_BYTES)
            .await
            .map_err(io::Error::other)
    };
    tokio::time::timeout(timeout, response).await?
}
