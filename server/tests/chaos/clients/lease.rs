//! Lease requests.

use std::time::Duration;

use littleraft_api::etcdserverpb::lease_client::LeaseClient;
use littleraft_api::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest};
use littleraft_launcher::client::{Client, timed};
use tonic::{Response, Status};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

pub async fn grant(server: &Client, ttl: i64) -> Result<LeaseGrantResponse, Status> {
    let mut leases = LeaseClient::new(server.channel());
    timed(REQUEST_TIMEOUT, leases.lease_grant(LeaseGrantRequest { id: 0, ttl })).await
}

/// Renews a lease and returns its TTL in seconds, or 0 if it no longer exists.
pub async fn keep_alive(server: &Client, id: i64) -> Result<i64, Status> {
    let mut leases = LeaseClient::new(server.channel());
    let renewed = async {
        let request = tokio_stream::iter([LeaseKeepAliveRequest { id }]);
        let mut responses = leases.lease_keep_alive(request).await?.into_inner();
        let response = responses.message().await?;
        response
            .map(Response::new)
            .ok_or_else(|| Status::unknown("stream closed without a response"))
    };
    Ok(timed(REQUEST_TIMEOUT, renewed).await?.ttl)
}
