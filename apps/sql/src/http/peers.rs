//! The ports at which the other replicas answer clients.

use std::sync::Arc;
use std::time::Duration;

use apps_group::patiently;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{HeaderValue, Response};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use little_raft::cluster::ReplicaId;
use thiserror::Error;
use tokio::time::sleep;

use crate::files::turns::lock;
use crate::http::connections::IDLE_MAX;
use crate::service::Service;
use crate::state::command::{Action, Command};

/// Time between two attempts to tell the port.
const PAUSE: Duration = Duration::from_millis(100);

/// Sends requests to other replicas.
pub struct Peers {
    service: Arc<Service>,
    client: Client<HttpConnector, Body>,
    token: Option<HeaderValue>,
}

/// The reason why a request has no answer.
#[derive(Debug, Error)]
pub enum Unanswered {
    /// It was not carried out.
    #[error("it can't be reached")]
    Refused,
    /// Perhaps it was carried out.
    #[error("{0}")]
    Lost(String),
}

/// Tells all replicas the port of this one.
pub async fn announce(service: Arc<Service>, port: u16) {
    let replica = &service.replica;
    let command = Command::from(Action::Listen(replica.id().0, port));
    while replica
        .propose_with(command.clone(), patiently())
        .await
        .is_err()
    {
        sleep(PAUSE).await;
    }
}

impl Peers {
    /// All replicas have the same token.
    pub fn new(service: Arc<Service>, token: Option<&str>) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let mut client = Client::builder(TokioExecutor::new());
        // A call must not be sent on a connection that the other replica is about to close.
        client.pool_idle_timeout(IDLE_MAX / 2);
        Self {
            service,
            client: client.build(connector),
            token: token.and_then(|secret| HeaderValue::try_from(format!("Bearer {secret}")).ok()),
        }
    }

    /// The host is the one at which the replicas reach each other.
    fn address(&self, id: ReplicaId) -> Option<String> {
        let port = *lock(&self.service.state().catalog).ports.get(&id.0)?;
        let members = self.service.replica.status().members;
        let member = members.iter().find(|member| member.id == id)?;
        Some(format!("{}:{port}", member.address.rsplit_once(':')?.0))
    }

    /// Sends a request to another replica, with the same path.
    ///
    /// # Errors
    /// If no answer begins.
    pub async fn send(
        &self,
        to: ReplicaId,
        mut request: Request,
    ) -> Result<Response<Incoming>, Unanswered> {
        let address = self.address(to).ok_or(Unanswered::Refused)?;
        let uri = format!("http://{address}{}", request.uri().path()).parse();
        *request.uri_mut() = uri.map_err(|_| Unanswered::Refused)?;
        // This replica has checked both headers. The other one may not know the name under which it is reached here.
        let headers = request.headers_mut();
        headers.insert(HOST, HeaderValue::from_static("localhost"));
        headers.remove(ORIGIN);
        self.client
            .request(request)
            .await
            .map_err(|error| match error.is_connect() {
                true => Unanswered::Refused,
                false => Unanswered::Lost(error.to_string()),
            })
    }

    /// Gets a page that replicas have for each other. The path has the group's id, so a replica of another group never answers.
    ///
    /// # Errors
    /// If the answer is not the page.
    pub async fn get(&self, from: ReplicaId, path: &str) -> Result<Body, Unanswered> {
        let path = format!(
            "/replica/{}/{path}",
            self.service.replica.status().cluster_id
        );
        let mut request = Request::get(path)
            .body(Body::empty())
            .expect("it is a path");
        request
            .headers_mut()
            .extend(self.token.clone().map(|token| (AUTHORIZATION, token)));
        let answer = self.send(from, request).await?;
        match answer.status().is_success() {
            true => Ok(Body::new(answer.into_body())),
            false => Err(Unanswered::Lost(format!("it answers {}", answer.status()))),
        }
    }
}
