//! A client for the HTTP API of the replicas.

use std::io;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, header, request};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::ports::Ports;
use crate::replica::Summary;
use crate::store::{Put, Store};

/// The timeout of a request, which ends requests to a paused replica.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Sends requests to the replica with a given ID. After an error, the outcome of a write is
/// unknown.
pub struct Client {
    ports: Ports,
    http: hyper_util::client::legacy::Client<HttpConnector, Body>,
}

impl Client {
    pub fn new(ports: Ports) -> Self {
        let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build_http();
        Self { ports, http }
    }

    /// Writes a key, and returns the index of the write in the log.
    pub async fn put(&self, id: u64, key: &str, value: &str) -> io::Result<u64> {
        let key = key.into();
        let value = value.into();
        self.post(id, "put", Put { key, value }).await
    }

    pub async fn lookup(&self, id: u64, key: &str) -> io::Result<Option<String>> {
        self.post(id, "get", key).await
    }

    pub async fn store(&self, id: u64) -> io::Result<Store> {
        self.send(Request::get(self.url(id, "store")), Body::empty()).await
    }

    pub async fn status(&self, id: u64) -> io::Result<Summary> {
        self.send(Request::get(self.url(id, "status")), Body::empty()).await
    }

    pub async fn remove(&self, id: u64, member: u64) -> io::Result<()> {
        self.post(id, "remove", member).await
    }

    pub fn url(&self, id: u64, path: &str) -> String {
        format!("http://{}/{path}", self.ports.http(id))
    }

    async fn post<T>(&self, id: u64, path: &str, body: impl Serialize) -> io::Result<T>
    where
        T: DeserializeOwned,
    {
        let request = Request::post(self.url(id, path));
        let request = request.header(header::CONTENT_TYPE, "application/json");
        self.send(request, serde_json::to_vec(&body)?.into()).await
    }

    async fn send<T: DeserializeOwned>(&self, head: request::Builder, body: Body) -> io::Result<T> {
        let request = head.body(body).map_err(io::Error::other)?;
        let exchange = async {
            let response = self.http.request(request).await;
            let (head, body) = response.map_err(io::Error::other)?.into_parts();
            let body = to_bytes(Body::new(body), usize::MAX).await;
            let body = body.map_err(io::Error::other)?;
            if !head.status.is_success() {
                return Err(io::Error::other(String::from_utf8_lossy(&body)));
            }
            Ok(serde_json::from_slice(&body)?)
        };
        tokio::time::timeout(TIMEOUT, exchange).await?
    }
}
