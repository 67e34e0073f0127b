//! Lease renewal with failover between endpoints.

use std::time::Duration;

use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

use super::credentials::AuthenticatedChannel;
use super::endpoints::BACKOFF;
use super::{ClientError, Endpoints, Kind};

/// Renews a lease every third of its TTL.
pub struct Renewal {
    endpoints: Endpoints,
    id: i64,
    /// The connection used for the last successful renewal. It reconnects by itself, so it is kept
    /// until another endpoint has renewed the lease.
    channel: Option<AuthenticatedChannel>,
    /// The time of the next renewal.
    renew_at: Instant,
    /// The estimated time at which the lease expires unless it is renewed. Before the first
    /// renewal, this is the time at which the renewal was created.
    expires_at: Instant,
}

impl Renewal {
    /// Creates a renewal that is due immediately.
    pub fn new(endpoints: &Endpoints, id: i64) -> Self {
        let now = Instant::now();
        Self { endpoints: endpoints.clone(), id, channel: None, renew_at: now, expires_at: now }
    }

    fn schedule(&mut self, requested_at: Instant, ttl: i64) {
        let ttl = Duration::from_secs(u64::try_from(ttl).unwrap_or(0));
        self.renew_at = requested_at + ttl / 3;
        self.expires_at = requested_at + ttl;
        // Leave enough time to try another endpoint if one is unresponsive.
        self.endpoints = self.endpoints.with_timeout_cap(ttl / 6);
    }

    /// Waits until the next renewal is due, sends it and returns the response. A TTL of 0 means
    /// that the lease no longer exists.
    ///
    /// # Errors
    /// Returns an error if no endpoint renews the lease before it expires. The first renewal tries
    /// each endpoint only once, because the lease's TTL is not known yet.
    pub async fn next(&mut self) -> Result<LeaseKeepAliveResponse, ClientError> {
        sleep_until(self.renew_at).await;
        loop {
            let requested_at = Instant::now();
            match self.renew().await {
                Ok(response) => {
                    self.schedule(requested_at, response.ttl);
                    return Ok(response);
                }
                Err(error)
                    if error.is_transient() && Instant::now() + BACKOFF < self.expires_at =>
                {
                    sleep(BACKOFF).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn renew(&mut self) -> Result<LeaseKeepAliveResponse, ClientError> {
        let id = self.id;
        if let Some(channel) = &self.channel {
            let renewed = send_keep_alive(channel.clone(), id);
            if let Ok(response) = self.endpoints.with_timeout(renewed).await {
                return Ok(response);
            }
            // Ignore the error and fall back to trying all endpoints.
        }
        let send_request = |channel: AuthenticatedChannel| async move {
            Ok((send_keep_alive(channel.clone(), id).await?, channel))
        };
        let (response, channel) =
            self.endpoints.send_with_failover(Kind::Read, send_request).await?;
        self.channel = Some(channel);
        Ok(response)
    }
}

async fn send_keep_alive(
    channel: AuthenticatedChannel,
    id: i64,
) -> Result<LeaseKeepAliveResponse, Status> {
    let request = tokio_stream::once(LeaseKeepAliveRequest { id });
    let responses = LeaseClient::new(channel).lease_keep_alive(request).await?;
    let response = responses.into_inner().message().await?;
    response.ok_or_else(|| Status::unavailable("the server closed the stream without a response"))
}
