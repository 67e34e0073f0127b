//! A `Cluster` that uses the service's own HTTP port and tokio runtime. It does not authenticate
//! its peers, so it runs only on loopback.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::DefaultBodyLimit;
use axum::http::{Request, StatusCode};
use bytes::{Buf, BufMut};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use littleraft::transport::{Inbox, Message, MessageClass};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

const MESSAGE_BYTES_MAX: usize = 2 << 20;
const BATCH_MESSAGES_MAX: usize = 32;
const QUEUED_MESSAGES_MAX: usize = 256;

/// Returns the route that receives messages. Anyone who can reach it controls the cluster.
pub fn routes(inbox: Inbox) -> axum::Router {
    let deliver = axum::routing::post(|mut body: Bytes| async move {
        while !body.is_empty() {
            let Some(bytes) = next_message(&mut body) else {
                return StatusCode::BAD_REQUEST;
            };
            // A newer peer may send a kind of message that this version cannot decode.
            if let Ok(message) = Message::from_bytes(bytes) {
                inbox.deliver(message);
            }
        }
        StatusCode::OK
    });
    let limit = DefaultBodyLimit::max((BATCH_MESSAGES_MAX + 1) * MESSAGE_BYTES_MAX);
    axum::Router::new().route("/raft", deliver.layer(limit))
}

/// A request has several messages, each after its length.
fn encode_batch(batch: impl Iterator<Item = Message>) -> Vec<u8> {
    let mut body = Vec::new();
    for bytes in batch.map(|message| message.to_bytes()) {
        body.put_u32(bytes.len() as u32);
        body.put(bytes);
    }
    body
}

fn next_message(body: &mut Bytes) -> Option<Bytes> {
    let length = body.try_get_u32().ok()? as usize;
    (length <= body.len()).then(|| body.split_to(length))
}

#[derive(Default)]
pub struct Http {
    /// `send` needs a handle to the runtime, because the library calls it on its own threads.
    started: Option<(Inbox, tokio::runtime::Handle)>,
    /// Each class has its own queue, so that a snapshot does not delay heartbeats.
    queues: Mutex<BTreeMap<(String, MessageClass), mpsc::Sender<Message>>>,
}

impl littleraft::Cluster for Http {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        if !inbox.address().parse().is_ok_and(|own: SocketAddr| own.ip().is_loopback()) {
            return Err(io::Error::other("this transport is open to anyone, so use 127.0.0.1"));
        }
        self.started = Some((inbox, tokio::runtime::Handle::current()));
        Ok(())
    }

    fn send(&self, address: &str, message: Message) {
        let (inbox, runtime) = self.started.as_ref().expect("transport should be started");
        let class = message.class();
        let mut queues = self.queues.lock().expect("not poisoned");
        let queue = queues.entry((address.into(), class)).or_insert_with(|| {
            let (queue, queued) = mpsc::channel(QUEUED_MESSAGES_MAX);
            let inbox = inbox.clone();
            let address = address.to_owned();
            runtime.spawn(async move {
                tokio::select! {
                    () = send_batches(&address, queued, &inbox) => {}
                    () = report_crashes(&address, &inbox), if class == MessageClass::Urgent => {}
                }
            });
            queue
        });
        // A full queue drops the message, which the library retransmits.
        drop(queue.try_send(message));
    }

    fn max_message_bytes(&self) -> usize {
        MESSAGE_BYTES_MAX
    }
}

/// Sends the queued messages, until the transport is dropped.
async fn send_batches(address: &str, mut queued: mpsc::Receiver<Message>, inbox: &Inbox) {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let client = Client::builder(TokioExecutor::new()).build(connector);
    let mut batch = Vec::new();
    while queued.recv_many(&mut batch, BATCH_MESSAGES_MAX).await > 0 {
        let body = Body::from(encode_batch(batch.drain(..)));
        let post = async {
            let request = Request::post(format!("http://{address}/raft")).body(body)?;
            let response = timeout(Duration::from_secs(10), client.request(request)).await??;
            Ok::<_, Box<dyn Error + Send + Sync>>(response.status())
        };
        match post.await {
            Ok(StatusCode::OK) => {}
            Ok(status) => inbox.unreachable(address, status),
            Err(error) => inbox.unreachable(address, error),
        }
    }
}

/// Keeps an idle connection open. If it closes and the next one is refused, the peer has crashed.
async fn report_crashes(address: &str, inbox: &Inbox) {
    let mut was_open = false;
    loop {
        let connection = tokio::net::TcpStream::connect(address).await;
        match &connection {
            // The peer sends nothing, so this returns only when the connection closes.
            Ok(idle) => drop(idle.peek(&mut [0]).await),
            Err(error) if was_open && error.kind() == ErrorKind::ConnectionRefused => {
                inbox.crashed(address);
            }
            Err(_) => sleep(Duration::from_secs(1)).await,
        }
        was_open = connection.is_ok();
        sleep(Duration::from_millis(5)).await;
    }
}
