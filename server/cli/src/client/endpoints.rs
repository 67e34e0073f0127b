//! Endpoint selection and failover.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use littleraft_api::{NO_DATA, NO_LEADER};
use littleraft_input::split_list;
use tokio_rustls::rustls::ClientConfig;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use super::credentials::{AuthenticatedChannel, Credential, authenticated_channel};
use super::{ClientError, Connection, tls, tls_hint};

/// The backoff before retrying all endpoints.
pub const BACKOFF: Duration = Duration::from_millis(500);
/// The interval between HTTP/2 pings while a request is pending. etcd closes connections that send
/// pings too frequently.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The timeout for a ping response.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(6);

/// The endpoints, in the order in which they are tried.
#[derive(Clone)]
pub struct Endpoints {
    endpoints: Vec<(String, Endpoint)>,
    /// The TLS configuration, if any endpoint uses `https://`.
    tls: Option<Arc<ClientConfig>>,
    /// The user's credential, if any.
    credential: Option<Credential>,
    dial_timeout: Duration,
    command_timeout: Duration,
}

/// The kind of request, which determines whether it is safe to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Always safe to retry.
    Read,
    /// Safe to retry only after an error that guarantees that the write was not applied.
    Write,
}

impl Endpoints {
    pub fn new(connection: &Connection) -> Result<Self, ClientError> {
        let endpoint = |text: &str| {
            let url = if text.contains("://") {
                text.to_owned()
            } else {
                format!("{}://{text}", connection.tls.scheme())
            };
            let bad = |error| ClientError::Usage(format!("--endpoints: {text:?}: {error}"));
            let endpoint = Endpoint::from_shared(url).map_err(bad)?;
            let endpoint = endpoint
                .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
                .keep_alive_timeout(KEEPALIVE_TIMEOUT);
            Ok::<_, ClientError>((text.to_owned(), endpoint))
        };
        let endpoints = connection.endpoints.iter().flat_map(|list| split_list(list)).map(endpoint);
        let endpoints: Vec<(String, Endpoint)> = endpoints.collect::<Result<_, _>>()?;
        if endpoints.is_empty() {
            return Err(ClientError::Usage("--endpoints is empty".into()));
        }
        let has_tls = endpoints.iter().any(|(_, endpoint)| is_tls(endpoint));
        let config = has_tls.then(|| connection.tls.config()).transpose()?;
        Ok(Self {
            endpoints,
            tls: config.map(Arc::new),
            credential: connection.credentials.credential()?,
            dial_timeout: connection.dial_timeout,
            command_timeout: connection.command_timeout,
        })
    }

    /// Returns a copy with the dial and command timeouts capped at `limit`.
    pub fn with_timeout_cap(&self, limit: Duration) -> Self {
        Self {
            dial_timeout: self.dial_timeout.min(limit),
            command_timeout: self.command_timeout.min(limit),
            ..self.clone()
        }
    }

    /// Tries each endpoint in turn and returns the first response.
    pub async fn send_with_failover<T, F>(
        &self,
        kind: Kind,
        send_request: impl Fn(AuthenticatedChannel) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let mut failures = Vec::new();
        let mut has_response = false;
        for (name, endpoint) in &self.endpoints {
            let channel = match self.connect(endpoint).await {
                Ok(channel) => channel,
                Err(error) => {
                    failures.push(format!("{name}: {}", root_cause(&error)));
                    continue;
                }
            };
            match self.send(kind, channel, &send_request).await {
                Ok(response) => return Ok(response),
                Err((kind, status)) if may_fail_over(kind, &status) => {
                    has_response |= !is_transport_error(&status);
                    failures.push(format!("{name}: {}", error_message(endpoint, &status)));
                }
                Err((Kind::Write, status)) if has_unknown_outcome(&status) => {
                    return Err(ClientError::UnknownOutcome(error_message(endpoint, &status)));
                }
                Err((_, status)) => return Err(status.into()),
            }
        }
        let failures = failures.join("; ");
        Err(if has_response {
            ClientError::Unavailable(failures)
        } else {
            ClientError::Unreachable(failures)
        })
    }

    /// Authenticates on `channel`, then sends the request. An error has the kind of the step that
    /// failed, because a failed authentication is as safe to retry as a read.
    async fn send<T, F>(
        &self,
        kind: Kind,
        channel: Channel,
        send_request: impl Fn(AuthenticatedChannel) -> F,
    ) -> Result<T, (Kind, Status)>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let authenticate = authenticated_channel(channel, self.credential.as_ref());
        let channel =
            self.with_timeout(authenticate).await.map_err(|status| (Kind::Read, status))?;
        self.with_timeout(send_request(channel)).await.map_err(|status| (kind, status))
    }

    async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, tonic::transport::Error> {
        let endpoint = endpoint.clone().connect_timeout(self.dial_timeout);
        match &self.tls {
            Some(config) if is_tls(&endpoint) => tls::connect(&endpoint, config).await,
            _ => endpoint.connect().await,
        }
    }

    /// Returns a copy that contains only the endpoint called `name`.
    pub fn only(&self, name: &str) -> Self {
        let matching = self.endpoints.iter().filter(|(candidate, _)| candidate == name);
        Self { endpoints: matching.cloned().collect(), ..self.clone() }
    }

    /// Sends a read request to every endpoint.
    pub async fn send_to_all<T, F>(
        &self,
        send_request: impl Fn(AuthenticatedChannel) -> F,
    ) -> Vec<(String, Result<T, String>)>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let mut results = Vec::new();
        for (name, endpoint) in &self.endpoints {
            let result = match self.connect(endpoint).await {
                Err(error) => Err(root_cause(&error)),
                Ok(channel) => self
                    .send(Kind::Read, channel, &send_request)
                    .await
                    .map_err(|(_, status)| error_message(endpoint, &status)),
            };
            results.push((name.clone(), result));
        }
        results
    }

    /// Awaits `send_request`, subject to the command timeout.
    pub async fn with_timeout<T>(
        &self,
        send_request: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let result = tokio::time::timeout(self.command_timeout, send_request).await;
        result.unwrap_or_else(|_| Err(Status::deadline_exceeded("request timed out")))
    }
}

fn is_tls(endpoint: &Endpoint) -> bool {
    endpoint.uri().scheme_str() == Some("https")
}

fn may_fail_over(kind: Kind, status: &Status) -> bool {
    match kind {
        Kind::Read => {
            is_transport_error(status)
                || matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
        }
        Kind::Write => {
            let text = status.message();
            text == NO_LEADER || text.starts_with(NO_DATA)
        }
    }
}

/// Returns `true` if a write that has failed with `status` may have been applied.
fn has_unknown_outcome(status: &Status) -> bool {
    is_transport_error(status)
        || status.code() == Code::DeadlineExceeded
        || status.message().starts_with("etcdserver: request timed out")
}

/// Returns `true` if `status` is a transport error rather than a response from the server.
pub fn is_transport_error(status: &Status) -> bool {
    status.source().is_some()
}

/// Returns `true` if the server is unreachable or unavailable.
pub fn is_unavailable(status: &Status) -> bool {
    status.code() == Code::Unavailable || is_transport_error(status)
}

fn error_message(endpoint: &Endpoint, status: &Status) -> String {
    if is_transport_error(status) {
        let hint = if is_tls(endpoint) { "" } else { tls_hint(status) };
        format!("the endpoint is not serving client requests: {}{hint}", root_cause(status))
    } else {
        status.message().to_owned()
    }
}

/// Returns the message of the root cause, followed by a hint if one applies. The root cause is used
/// because tonic's top-level message is only "transport error".
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    let text = error.to_string();
    let hint = tls::hint(&text);
    text + hint
}

/// Wraps a copy of `request` without metadata.
pub fn clone_request<T: Clone>(request: &T) -> Request<T> {
    Request::new(request.clone())
}
