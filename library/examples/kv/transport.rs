//! A `Cluster` that uses the service's own HTTP port and tokio runtime.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Mutex;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{Request, StatusCode};
use axum::routing::post;
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use littleraft::Cluster;
use littleraft::cluster::{Codec, Inbox, Message, MessageClass, Reply};
use tokio::sync::{mpsc, watch};

const MESSAGE_BYTES: usize = 2 << 20;
const BATCH: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(10);

type Client = legacy::Client<HttpConnector, Body>;

pub struct Http {
    /// The library calls the transport on its own threads, which are outside the runtime.
    runtime: tokio::runtime::Handle,
    client: Client,
    /// Each class has its own queue, so that a snapshot does not delay heartbeats.
    queues: Mutex<BTreeMap<(String, MessageClass), mpsc::Sender<Message>>>,
    /// Receives the routes during `start`. Anyone who can reach them controls the cluster.
    routes: watch::Sender<axum::Router>,
}

impl Http {
    pub fn new(routes: watch::Sender<axum::Router>) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        Self {
            runtime: tokio::runtime::Handle::current(),
            client: legacy::Client::builder(TokioExecutor::new()).build(connector),
            queues: Mutex::default(),
            routes,
        }
    }

    fn spawn_sender(&self, address: &str) -> mpsc::Sender<Message> {
        let (client, url) = (self.client.clone(), format!("{address}/raft/messages"));
        let ((queue, mut queued), mut batch) = (mpsc::channel(256), Vec::new());
        self.runtime.spawn(async move {
            while queued.recv_many(&mut batch, BATCH).await > 0 {
                let body = std::mem::take(&mut batch).to_bytes();
                drop(exchange(&client, &url, body, TIMEOUT).await);
            }
        });
        queue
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
        drop(self.routes.send_replace(routes.with_state(inbox)));
        Ok(())
    }

    fn send(&self, address: &str, message: Box<Message>) {
        let mut queues = self.queues.lock().expect("lock should not be poisoned");
        let queue = queues.entry((address.into(), message.class()));
        let queue = queue.or_insert_with(|| self.spawn_sender(address));
        // The library retransmits lost messages.
        drop(queue.try_send(*message));
    }

    fn request(&self, address: &str, request: Bytes, timeout: Duration, reply: Reply) {
        let (client, url) = (self.client.clone(), format!("{address}/raft/request"));
        let task = async move { reply(exchange(&client, &url, request, timeout).await) };
        self.runtime.spawn(task);
    }

    fn max_message_bytes(&self) -> usize {
        MESSAGE_BYTES
    }
}

async fn exchange(client: &Client, url: &str, body: Bytes, timeout: Duration) -> io::Result<Bytes> {
    let request = Request::post(format!("http://{url}")).body(body.into());
    let response = async {
        let response = client.request(request.map_err(io::Error::other)?).await;
        let response = response.map_err(|error| {
            // Only `ConnectionRefused` means that the request was definitely not delivered.
            let kind = error.is_connect().then_some(ErrorKind::ConnectionRefused);
            io::Error::new(kind.unwrap_or(ErrorKind::Other), error)
        })?;
        if !response.status().is_success() {
            return Err(io::Error::other(response.status().to_string()));
        }
        let body = to_bytes(Body::new(response.into_body()), MESSAGE_BYTES);
        body.await.map_err(io::Error::other)
    };
    tokio::time::timeout(timeout, response).await?
}
