//! HTTP requests to the client ports of other replicas.

use std::error::Error;
use std::iter::successors;
use std::sync::Arc;

use apps_common::{Connector, HTTP_TIMEOUT};
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{HeaderValue, Response, Uri};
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
    token: Option<String>,
}

/// The reason why a request got no response.
#[derive(Debug, Error)]
pub enum PeerError {
    /// The request was not executed.
    #[error("replica is unreachable: {0}")]
    Unreachable(String),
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
            token: token.map(str::to_owned),
        }
    }

    /// Combines the host of the peer address with the announced client port.
    fn address(&self, id: ReplicaId) -> Option<String> {
        let members = self.service.replica.status().members;
        let member = members.iter().find(|member| member.id == id)?;
        announced_address(member, PORT_NAME)
    }

    /// Sends a request to another replica, keeping its path. The query string is dropped, because
    /// no endpoint has query parameters.
    ///
    /// # Errors
    /// Returns an error if no response headers arrive.
    pub async fn send(
        &self,
        to: ReplicaId,
        mut request: Request,
    ) -> Result<Response<Incoming>, PeerError> {
        let address = self
            .address(to)
            .ok_or_else(|| PeerError::Unreachable("its client port is unknown".to_owned()))?;
        // The connector adds TLS regardless of the scheme.
        let uri = Uri::try_from(format!("http://{address}{}", request.uri().path()));
        *request.uri_mut() =
            uri.map_err(|error| PeerError::Unreachable(format!("{address}: {error}")))?;
        // Replace the `Host` header and remove the `Origin` header. This replica has already
        // checked both, and the peer might reject the original host name.
        let headers = request.headers_mut();
        headers.insert(HOST, HeaderValue::from_static("localhost"));
        headers.remove(ORIGIN);
        self.client.request(request).await.map_err(|error| {
            if error.is_connect() {
                PeerError::Unreachable(with_root_cause(&error))
            } else {
                PeerError::Lost(with_root_cause(&error))
            }
        })
    }

    /// Sends a GET request to an internal endpoint of another replica. The path includes the
    /// cluster ID, so that a replica of a different cluster never serves the request.
    ///
    /// # Errors
    /// Returns an error if the operator token is not valid in a header, the request fails, or the
    /// response status does not indicate success.
    pub async fn get(
        &self,
        from: ReplicaId,
        path: &str,
    ) -> Result<Body, Box<dyn Error + Send + Sync>> {
        let cluster_id = self.service.replica.status().cluster_id;
        let mut request =
            Request::get(format!("/replica/{cluster_id}/{path}")).body(Body::empty())?;
        if let Some(token) = &self.token {
            let mut bearer = HeaderValue::try_from(format!("Bearer {token}"))
                .map_err(|error| format!("cannot send the operator token: {error}"))?;
            bearer.set_sensitive(true);
            request.headers_mut().insert(AUTHORIZATION, bearer);
        }
        let response = self.send(from, request).await?;
        if response.status().is_success() {
            Ok(Body::new(response.into_body()))
        } else {
            Err(format!("unexpected status {}", response.status()).into())
        }
    }
}

/// Formats an error with its root cause, because the outer errors of `hyper` only name a category.
fn with_root_cause(error: &dyn Error) -> String {
    match successors(error.source(), |&cause| cause.source()).last() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}
