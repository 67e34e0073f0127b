//! Queries the status of other members.

use std::time::{Duration, Instant};

use little_raft::Client;
use little_raft::cluster::Witness;
use little_raft::status::RemoteStatus;

use crate::config::Config;

/// A timeout that covers a new connection on a slow network.
pub(super) const SLOW_PROBE: Duration = Duration::from_secs(10);

/// Returns a client for the members at `addresses`.
pub(super) fn client<'a>(
    config: &Config,
    addresses: impl IntoIterator<Item = &'a String>,
) -> Client<Witness> {
    match &config.peer_tls {
        Some(tls) => Client::with_tls(addresses, tls.clone()),
        None => Client::new(addresses),
    }
}

/// Queries all addresses concurrently, and returns the replies that arrive in time.
pub(super) fn probe<'a>(
    client: &Client<Witness>,
    addresses: impl IntoIterator<Item = &'a String>,
    timeout: Duration,
) -> Vec<RemoteStatus> {
    let (client, deadline) = (client.clone().timeout(timeout), Instant::now() + timeout);
    let requests = Vec::from_iter(addresses.into_iter().map(|address| client.status(address)));
    let left = || deadline.saturating_duration_since(Instant::now());
    let replies = requests.into_iter().map(|it| it.wait_timeout(left()));
    replies.flatten().flatten().collect()
}
