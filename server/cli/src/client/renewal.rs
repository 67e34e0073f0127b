//! Keeps a lease alive, at another endpoint when its server is lost.

use std::time::Duration;

use little_raft_api::etcdserverpb::lease_client::LeaseClient;
use little_raft_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;
use tonic::codegen::tokio_stream;

use super::credentials::Connected;
use super::endpoints::PAUSE;
use super::{ClientError, Endpoints, Kind};

/// The renewals of a lease, one for each third of its time.
pub struct Renewal {
    endpoints: Endpoints,
    id: i64,
    /// The server that has renewed it last.
    server: Option<Connected>,
    /// The time of the next renewal.
    due: Instant,
    /// The time at which the lease ends without one, as far as is known.
    ends: Instant,
}

impl Renewal {
    /// Renews a lease at once.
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

    /// Renews a lease that was asked for at this time, and got this TTL in seconds.
    pub fn granted(endpoints: &Endpoints, id: i64, asked: Instant, ttl: i64) -> Self {
        let mut renewal = Self::new(endpoints, id);
        renewal.plan(asked, ttl);
        renewal
    }

    fn plan(&mut self, asked: Instant, ttl: i64) {
        let ttl = Duration::from_secs(u64::try_from(ttl).unwrap_or(0));
        self.due = asked + ttl / 3;
        self.ends = asked + ttl;
        // After a server that says nothing, there must be time for another one.
        self.endpoints = self.endpoints.hurried(ttl / 6);
    }

    /// Waits for the next renewal, and returns its answer. The TTL in it is 0 once the lease has ended.
    ///
    /// # Errors
    /// If no server has renewed the lease in its time.
    pub async fn next(&mut self) -> Result<LeaseKeepAliveResponse, ClientError> {
        sleep_until(self.due).await;
        loop {
            let asked = Instant::now();
            match self.renew().await {
                Ok(answer) => {
                    self.plan(asked, answer.ttl);
                    return Ok(answer);
                }
                Err(error) if error.may_pass() && Instant::now() + PAUSE < self.ends => {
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
            // Any endpoint may do it, and the last one says why not.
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
    answer.ok_or_else(|| Status::unavailable("the server has ended the call without an answer"))
}
