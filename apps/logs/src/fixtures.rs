//! A test client with an in-memory replica.

use std::future::IntoFuture;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use apps_common::{ArchiveHandle, Metrics, Restorable, unix_nanos};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use littleraft::Replica;
use littleraft::disk::MemoryDisk;
use littleraft::transport::MemoryCluster;
use littleraft_test_support::eventually_async;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_tungstenite::tungstenite::Error as WebSocketError;
use tower::ServiceExt;

use crate::logs::{HOUR, Retention};
use crate::machine::{LocalState, Machine};
use crate::router;
use crate::service::Service;
use crate::users::Users;

/// The header of a request whose body is a form.
pub const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

/// A test client with its own replica.
pub struct Client {
    pub service: Arc<Service>,
    pub router: Router,
    /// How far the date of the replica's host is ahead, in nanoseconds.
    pub clock_offset: Arc<AtomicU64>,
    _dir: TempDir,
}

impl Client {
    pub fn new() -> Self {
        Self::with_users(None)
    }

    pub fn with_users(users: Option<Users>) -> Self {
        Self::member(&MemoryCluster::new(), 1, 1, users)
    }

    /// Starts the replica `id` of a cluster with `size` replicas.
    pub fn member(cluster: &MemoryCluster, id: u64, size: u64, users: Option<Users>) -> Self {
        let retention = Retention {
            age: HOUR,
            bytes: 1 << 20,
        };
        let dir = tempfile::tempdir().unwrap();
        let local = LocalState::default();
        let shared = local.clone();
        let replica = Replica::builder(id)
            .members((1..=size).map(|id| (id, format!("memory-{id}"))))
            .data_dir(dir.path())
            .disk(MemoryDisk::new())
            .cluster(cluster.link(id))
            .start_durable(move |dir| Ok(Machine::create(dir)?.with_local(shared.clone())));
        let metrics = Metrics::new("logs", dir.path());
        let started = (replica.unwrap(), ArchiveHandle::default(), metrics);
        let clock_offset = Arc::new(AtomicU64::new(0));
        let offset = Arc::clone(&clock_offset);
        let clock = move || unix_nanos(SystemTime::now()) + offset.load(Ordering::Relaxed);
        let service = Service::new(started, local, retention.into(), Box::new(clock));
        let router = router(Arc::clone(&service), users);
        Self {
            service,
            router,
            clock_offset,
            _dir: dir,
        }
    }

    /// Serves the routes on a loopback port, for WebSocket clients.
    pub async fn listen(&self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(axum::serve(listener, self.router.clone()).into_future());
        address
    }

    pub async fn send_request(&self, request: Request<Body>) -> (StatusCode, String) {
        let response = self.router.clone().oneshot(request).await;
        let (head, body) = response.expect("router should be infallible").into_parts();
        let body = to_bytes(body, usize::MAX)
            .await
            .expect("body should be readable");
        let body = String::from_utf8(body.into()).expect("body should be UTF-8");
        (head.status, body)
    }

    pub async fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> (StatusCode, String) {
        let mut request = Request::post(format!("/loki/api/v1/{path}"));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(body.to_vec()));
        self.send_request(request.expect("request should be valid"))
            .await
    }

    pub async fn push(&self, body: &Value) -> (StatusCode, String) {
        let headers = [("content-type", "application/json")];
        self.post("push", &headers, body.to_string().as_bytes())
            .await
    }

    /// Repeats a push until it is accepted, because a busy host can cause elections.
    pub async fn push_until_accepted(&self, body: &Value) {
        eventually_async(async || match self.push(body).await {
            (StatusCode::NO_CONTENT, _) => Ok(()),
            (_, error) => Err(error),
        })
        .await;
    }

    pub async fn get(&self, path: &str) -> Value {
        let request = Request::get(format!("/loki/api/v1/{path}")).body(Body::empty());
        let (status, body) = self
            .send_request(request.expect("request should be valid"))
            .await;
        assert_eq!(status, StatusCode::OK, "{path}: {body}");
        serde_json::from_str(&body).expect(&body)
    }

    /// Returns the text of every line.
    pub async fn texts(&self) -> Vec<String> {
        let response = self
            .get("query_range?query={}&direction=forward&start=0")
            .await;
        texts(&response)
    }
}

/// Returns the text of every line in the response to a query.
pub fn texts(response: &Value) -> Vec<String> {
    let streams = response["data"]["result"]
        .as_array()
        .expect("result should be an array");
    let values = streams
        .iter()
        .flat_map(|stream| stream["values"].as_array());
    let texts = values.flatten().filter_map(|value| value[1].as_str());
    texts.map(str::to_owned).collect()
}

/// Returns the status with which the server rejected a WebSocket handshake.
#[track_caller]
pub fn rejection_status<T>(handshake: Result<T, WebSocketError>) -> u16 {
    match handshake {
        Err(WebSocketError::Http(response)) => response.status().as_u16(),
        Err(error) => panic!("handshake failed without a response: {error}"),
        Ok(_) => panic!("handshake should be rejected"),
    }
}

/// Returns a push body with one line in the stream `{app="..."}`.
pub fn line(app: &str, time: u64, text: &str) -> Value {
    json!({ "streams": [{ "stream": { "app": app }, "values": [[time.to_string(), text]] }] })
}
