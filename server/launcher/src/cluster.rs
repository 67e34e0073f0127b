//! A cluster of servers for benchmarks.

use std::path::Path;
use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::StatusResponse;

use crate::client::Client;
use crate::{Addresses, Product, Server};

/// The timeout for a condition, which is long enough for a server to read 20 GB at startup.
const TIMEOUT: Duration = Duration::from_secs(1200);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
const STATUS_INTERVAL: Duration = Duration::from_millis(5);

/// A running cluster. Dropping it kills the processes and deletes their data.
pub struct Cluster {
    /// The addresses of the members.
    pub members: Vec<Addresses>,
    /// The server of each member.
    pub servers: Vec<Server>,
    /// A client for each member.
    pub clients: Vec<Client>,
}

impl Cluster {
    /// Starts the members, each with a new directory in `parent`. Must be called within a tokio
    /// runtime.
    pub fn start(product: &Product, members: &[Addresses], parent: &Path) -> Self {
        let start = |member: &Addresses| Server::start(product, *member, members, parent);
        let client = |member: &Addresses| Client::new(&member.client.to_string());
        Self {
            members: members.to_vec(),
            servers: members.iter().map(start).collect(),
            clients: members.iter().map(client).collect(),
        }
    }

    /// Waits until all members follow one leader and have applied its log. Returns the index of
    /// the leader.
    pub async fn leader(&self) -> usize {
        poll("a healthy cluster", STATUS_INTERVAL, async || {
            let mut statuses = Vec::new();
            for client in &self.clients {
                statuses.push(client.status(STATUS_TIMEOUT).await.ok()?);
            }
            let is_leader = |status: &StatusResponse| {
                status.header.is_some_and(|header| header.member_id == status.leader)
            };
            let leader = statuses.iter().position(is_leader)?;
            let expected = (statuses[leader].leader, statuses[leader].raft_index);
            let has_caught_up =
                |status: &StatusResponse| (status.leader, status.raft_applied_index) == expected;
            statuses.iter().all(has_caught_up).then_some(leader)
        })
        .await
    }

    /// Returns the total CPU time that the servers have used.
    pub fn cpu_time(&self) -> Duration {
        self.servers.iter().map(|server| server.process().cpu_time()).sum()
    }
}

/// Calls `attempt` until it returns a value. The interval is fixed, unlike the backoff of the
/// tests' `eventually`, because it is the resolution with which a benchmark measures the wait.
pub async fn poll<T>(what: &str, interval: Duration, attempt: impl AsyncFn() -> Option<T>) -> T {
    let started_at = Instant::now();
    loop {
        if let Some(value) = attempt().await {
            return value;
        }
        assert!(started_at.elapsed() < TIMEOUT, "timed out waiting for {what}");
        tokio::time::sleep(interval).await;
    }
}
