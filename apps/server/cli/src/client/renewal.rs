//! Lease renewal with failover between endpoints.

use std::time::Duration;

use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;
use tonic::codegen::tokio_stream;

use super::credentials::Connected;
use super::endpoints::PAUSE;
use super::{ClientError, Endpoints, Kind};

/// Renews a lease every third of its TTL.
pub struct Renewal {
    endpoints: Endpoints,
    id: i64,
    /// The connection used for the last successful renewal.
    server: Option<Connected>,
    /// The time of the next renewal.
    due: Instant,
    /// The estimated time at which the lease expires unless it is renewed.
    ends: Instant,
}

impl Renewal {
    /// Creates a renewal that is due immediately.
    pub fn new(endpoints: &Endpoints, id: i64) -> Self {
        let now = Instant::now();
        Self {
            endpoints: endpoints.clone(),
            id,
            server: None,
            due: now,
            ends: now,
        }
    }

    fn plan(&mut self, requested_at: Instant, ttl: i64) {
        let ttl = Duration::from_secs(u64::try_from(ttl).unwrap_or(0));
        self.due = requested_at + ttl / 3;
        self.ends = requested_at + ttl;
        // Leave enough time to try another endpoint if one is unresponsive.
        self.endpoints = self.endpoints.with_timeout_cap(ttl / 6);
    }

    /// Waits until the next renewal is due, sends it and returns the response. A TTL of 0 means
    /// that the lease no longer exists.
    ///
    /// # Errors
    /// Returns an error if no endpoint renews the lease before it expires.
    pub async fn next(&mut self) -> Result<LeaseKeepAliveResponse, ClientError> {
        sleep_until(self.due).await;
        loop {
            let requested_at = Instant::now();
            match self.renew().await {
                Ok(answer) => {
                    self.plan(requested_at, answer.ttl);
                    return Ok(answer);
                }
                Err(error) if error.is_transient() && Instant::now() + PAUSE < self.ends => {
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn renew(&mut self) -> Result<LeaseKeepAliveResponse, ClientError> {
        let id = self.id;
        if let Some(server) = &self.server {
            let renewed = renew(server.clone(), id);
            if let Ok(answer) = self.endpoints.timed(Kind::Read, renewed).await {
                return Ok(answer);
            }
            // Ignore the error and fall back to trying all endpoints.
        }
        let call =
            |server: Connected| async move { Ok((renew(server.clone(), id).await?, server)) };
        let (answer, server) = self.endpoints.first(Kind::Read, call).await?;
        self.server = Some(server);
        Ok(answer)
    }
}

async fn renew(server: Connected, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
    let request = tokio_stream::once(LeaseKeepAliveRequest { id });
    let answers = LeaseClient::new(server).lease_keep_alive(request).await?;
    let answer = answers.into_inner().message().await?;
    answer.ok_or_else(|| Status::unavailable("the server closed the stream without a response"))
}
