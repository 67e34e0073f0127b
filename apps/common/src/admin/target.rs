//! The connection from an administrative command to the admin endpoints of its cluster.

use std::error::Error;
use std::iter::successors;
use std::path::PathBuf;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{Method, Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use littleraft::membership::Member;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};

use super::endpoint::PORT_NAME;
use super::report::Report;
use crate::tls::PeerTlsOptions;
use crate::{Connector, REQUEST_TIMEOUT, announced_address, read_tokens};

/// The time after which a replica that has not sent its status is considered unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of other requests. It is longer than the replica's, whose error is more precise.
const RESPONSE_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_add(Duration::from_secs(5));
/// The backoff after a request that had no effect.
const BACKOFF: Duration = Duration::from_millis(100);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The flags that select a cluster.
#[derive(clap::Args, Clone, Debug)]
pub struct Target {
    /// Admin addresses (--listen-admin) of one or more replicas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(default_value = "127.0.0.1:7100")]
    endpoints: Vec<String>,
    /// File whose first line is the replicas' admin token
    #[arg(long)]
    admin_token_file: Option<PathBuf>,
    #[command(flatten)]
    tls: PeerTlsOptions,
}

impl Target {
    /// Connects to the first endpoint that has a leader, or else to any endpoint that responds. A
    /// wrong address or credential is thus reported without retries.
    ///
    /// # Errors
    /// Returns an error if the token cannot be read, or no endpoint returns its status.
    pub async fn connect(&self) -> Result<AdminClient, Box<dyn Error>> {
        let tokens = self.admin_token_file.as_deref().map(read_tokens);
        let token = tokens.transpose()?.into_iter().flatten().next();
        let http = Http::new(&self.tls, token);
        let (mut chosen, mut errors) = (None, Vec::new());
        for address in &self.endpoints {
            match http.status(address).await {
                Ok(report) if report.leader.is_some() => {
                    chosen = Some((address.clone(), report));
                    break;
                }
                Ok(report) => chosen = Some((address.clone(), report)),
                Err(error) => errors.push(format!("{address}: {error}")),
            }
        }
        let (address, report) = chosen.ok_or_else(|| {
            format!(
                "cannot reach a replica ({}); --endpoints must be admin addresses, and a cluster \
                 with TLS requires --peer-cert-file",
                errors.join(", ")
            )
        })?;
        Ok(AdminClient {
            http,
            address,
            report,
        })
    }
}

/// A client for the admin endpoint of one replica.
#[derive(Clone)]
pub struct AdminClient {
    http: Http,
    address: String,
    /// The replica's status when the client connected.
    pub(super) report: Report,
}

impl AdminClient {
    /// Sends `body` as JSON, and retries for as long as the request has no effect.
    ///
    /// # Errors
    /// Returns an error if the request is rejected or times out, or if its outcome is unknown.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Box<dyn Error>> {
        match self.retry(path, Some(serde_json::to_string(body)?)).await {
            Err(RequestError::Lost(reason)) => {
                Err(format!("the request may or may not take effect; {reason}").into())
            }
            result => Ok(result?),
        }
    }

    /// Returns the replica's status once it includes all committed membership changes.
    pub(super) async fn current_report(&self) -> Result<Report, RequestError> {
        self.retry("/members", None).await
    }

    /// Connects to a member of this replica's cluster, at the admin port that it has announced.
    pub(super) async fn connect_to(self, member: Member) -> Result<Self, String> {
        if member.id == self.report.id {
            return Ok(self);
        }
        let address = announced_address(&member, PORT_NAME)
            .ok_or("unreachable: the replica has not announced an admin port")?;
        let report = self.http.status(&address).await;
        let report = report.map_err(|error| format!("unreachable: {error}"))?;
        if (report.cluster, report.id) != (self.report.cluster, member.id) {
            return Err("a different replica is at this address".into());
        }
        Ok(Self {
            address,
            report,
            ..self
        })
    }

    async fn retry<T: DeserializeOwned>(
        &self,
        path: &str,
        body: Option<String>,
    ) -> Result<T, RequestError> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let sent = self.http.send(&self.address, path, body.clone());
            match with_timeout(RESPONSE_TIMEOUT, sent).await {
                Err(RequestError::Unavailable(_)) if Instant::now() < deadline => {
                    sleep(BACKOFF).await;
                }
                result => return result,
            }
        }
    }
}

/// The reason why a request failed.
#[derive(Debug, Error)]
pub(super) enum RequestError {
    /// The request had no effect, and a retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The replica has reported another error.
    #[error("{0}")]
    Failed(String),
    /// The request may have been executed, but no valid response has arrived.
    #[error("{0}")]
    Lost(String),
}

/// An HTTP client with the credentials for admin ports.
#[derive(Clone)]
pub(super) struct Http {
    client: Client<Connector, Body>,
    token: Option<String>,
}

impl Http {
    pub(super) fn new(tls: &PeerTlsOptions, token: Option<String>) -> Self {
        let client = Client::builder(TokioExecutor::new()).build(tls.connector());
        Self { client, token }
    }

    async fn status(&self, address: &str) -> Result<Report, RequestError> {
        with_timeout(STATUS_TIMEOUT, self.send(address, "/status", None)).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        address: &str,
        path: &str,
        body: Option<String>,
    ) -> Result<T, RequestError> {
        let response = read(self.open(address, path, body).await?).await?;
        serde_json::from_slice(&response).map_err(lost)
    }

    /// Sends a POST request if there is a `body`, and a GET request otherwise. Returns the body of
    /// a successful response.
    pub(super) async fn open(
        &self,
        address: &str,
        path: &str,
        body: Option<String>,
    ) -> Result<Body, RequestError> {
        // The connector adds TLS regardless of the scheme.
        let mut request = Request::get(format!("http://{address}{path}"));
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        if body.is_some() {
            request = request.method(Method::POST);
            request = request.header(CONTENT_TYPE, "application/json");
        }
        let request = request.body(body.map_or_else(Body::empty, Body::from));
        let request = request.map_err(|error| RequestError::Failed(error.to_string()))?;
        let response = match self.client.request(request).await {
            Ok(response) => response,
            Err(error) if error.is_connect() => {
                return Err(RequestError::Unavailable(root_cause(&error)));
            }
            Err(error) => return Err(lost(error)),
        };
        let (status, body) = (response.status(), Body::new(response.into_body()));
        if status == StatusCode::OK {
            return Ok(body);
        }
        let text = String::from_utf8_lossy(&read(body).await?).into_owned();
        Err(match status {
            StatusCode::SERVICE_UNAVAILABLE => RequestError::Unavailable(text),
            _ if text.is_empty() => RequestError::Failed(status.to_string()),
            _ => RequestError::Failed(text),
        })
    }
}

async fn read(body: Body) -> Result<Bytes, RequestError> {
    to_bytes(body, RESPONSE_BYTES_MAX).await.map_err(lost)
}

async fn with_timeout<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, RequestError> {
    timeout(limit, request).await.map_err(lost)?
}

fn lost(error: impl Error + 'static) -> RequestError {
    RequestError::Lost(root_cause(&error))
}

/// Describes the innermost error, because the outer errors of `hyper` only name a category.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let causes = successors(Some(error), |&error| error.source());
    causes.last().unwrap_or(error).to_string()
}
