//! HTTP requests to the client ports of other replicas.

use std::sync::Arc;

use apps_common::{Connector, HTTP_TIMEOUT};
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{HeaderValue, Response};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use littleraft::membership::ReplicaId;
use littleraft_admin::announced_address;
use thiserror::Error;

use crate::service::Service;

/// The name under which a replica announces its client port.
pub const PORT_NAME: &str = "client";

/// Sends requests to other replicas.
pub struct Peers {
    service: Arc<Service>,
    client: Client<Connector, Body>,
    token: Option<HeaderValue>,
}

/// The reason why a request got no response.
#[derive(Debug, Error)]
pub enum PeerError {
    /// The request was not executed.
    #[error("replica is unreachable")]
    Unreachable,
    /// The request may have been executed.
    #[error("{0}")]
    Lost(String),
}

impl Peers {
    /// Creates the client. All replicas share the same operator token.
    pub fn new(service: Arc<Service>, token: Option<&str>, connector: Connector) -> Self {
        let mut client = Client::builder(TokioExecutor::new());
        // Avoid sending a request on a connection that the peer is about to close.
        client.pool_idle_timeout(HTTP_TIMEOUT / 2);
        Self {
            service,
            client: client.build(connector),
            token: token.and_then(|secret| HeaderValue::try_from(format!("Bearer {secret}")).ok()),
        }
    }

    /// Combines the host of the peer address with the announced client port.
    fn address(&self, id: ReplicaId) -> Option<String> {
        let members = self.service.replica.status().members;
        let member = members.iter().find(|member| member.id == id)?;
        announced_address(member, PORT_NAME)
    }

    /// Sends a request to another replica, keeping its path.
    ///
    /// # Errors
    /// Returns an error if no response headers arrive.
    pub async fn send(
        &self,
        to: ReplicaId,
        mut request: Request,
    ) -> Result<Response<Incoming>, PeerError> {
        let address = self.address(to).ok_or(PeerError::Unreachable)?;
        // The connector adds TLS regardless of the scheme.
        let uri = format!("http://{address}{}", request.uri().path()).parse();
        *request.uri_mut() = uri.map_err(|_| PeerError::Unreachable)?;
        // Replace the `Host` header and remove the `Origin` header. This replica has already
        // checked both, and the peer might reject the original host name.
        let headers = request.headers_mut();
        headers.insert(HOST, HeaderValue::from_static("localhost"));
        headers.remove(ORIGIN);
        self.client.request(request).await.map_err(|error| {
            if error.is_connect() {
                PeerError::Unreachable
            } else {
                PeerError::Lost(error.to_string())
            }
        })
    }

    /// Sends a GET request to an internal endpoint of another replica. The path includes the
    /// cluster ID, so that a replica of a different cluster never serves the request.
    ///
    /// # Errors
    /// Returns an error if the request fails or the response status does not indicate success.
    pub async fn get(&self, from: ReplicaId, path: &str) -> Result<Body, PeerError> {
        let path = format!(
            "/replica/{}/{path}",
            self.service.replica.status().cluster_id
        );
        let mut request = Request::get(path)
            .body(Body::empty())
            .expect("path should be valid");
        request
            .headers_mut()
            .extend(self.token.clone().map(|token| (AUTHORIZATION, token)));
        let response = self.send(from, request).await?;
        if response.status().is_success() {
            Ok(Body::new(response.into_body()))
        } else {
            Err(PeerError::Lost(format!(
                "unexpected status {}",
                response.status()
            )))
        }
    }
}
