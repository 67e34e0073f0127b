//! One round, in which clients write through the two followers while the leader fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use littleraft_launcher::client::{Client, Outcome};
use tokio::sync::Barrier;
use tokio::task::JoinSet;

use crate::cluster::{FaultyCluster, TIMEOUT};

/// How long the clients write before the fault is injected. The warm-up ensures that their requests
/// are no longer synchronized with each other.
const WARM_UP: Duration = Duration::from_millis(200);

/// The clients of a round.
#[derive(Clone, Copy)]
pub struct Load {
    pub clients: usize,
    /// The delay after each request of a client.
    pub pause: Duration,
}

/// The results of a round.
#[derive(Debug, Default)]
pub struct Round {
    pub requests: u64,
    pub failed: u64,
    /// The time from the fault until a surviving member reports the new leader.
    pub election: Duration,
    /// The maximum request latency, including failed requests.
    pub max_latency: Duration,
    pub failed_but_applied: u64,
    /// The number of keys whose version is lower than the number of acknowledged puts, or higher
    /// than the number of puts that may have been applied.
    pub wrong_keys: u64,
}

/// The request statistics of one client.
#[derive(Default)]
struct RequestStats {
    key: String,
    acknowledged: u64,
    rejected: u64,
    unknown: u64,
    max_latency: Duration,
}

/// The state shared by a round's clients.
struct Progress {
    started: Barrier,
    is_elected: AtomicBool,
}

/// Runs a round on keys that start with `prefix`. The cluster is healthy before and after the
/// round.
pub async fn run(cluster: &mut FaultyCluster, load: Load, prefix: &str) -> Round {
    let leader = cluster.healthy_leader().await;
    let remaining = cluster.clients_without(leader);
    let progress = Arc::new(Progress {
        started: Barrier::new(load.clients + 1),
        is_elected: AtomicBool::new(false),
    });
    let mut writing = JoinSet::new();
    for (number, client) in (0..load.clients).zip(remaining.iter().cycle()) {
        let key = format!("{prefix}{number}");
        let progress = Arc::clone(&progress);
        writing.spawn(write(client.clone(), key, load.pause, progress));
    }
    progress.started.wait().await;
    tokio::time::sleep(WARM_UP).await;

    let election = cluster.depose(leader).await;
    progress.is_elected.store(true, Relaxed);
    let clients = tokio::time::timeout(TIMEOUT, writing.join_all()).await;
    let clients = clients.expect("new leader should accept writes");
    cluster.repair(leader).await;
    cluster.healthy_leader().await;

    let mut round = Round { election, ..Round::default() };
    let found = remaining[0].get_all(prefix, None).await;
    let (_, keys) = found.expect("cluster should serve reads");
    for stats in clients {
        let key = keys.iter().find(|key| key.key == stats.key);
        round.add(&stats, key.map_or(0, |key| key.version.unsigned_abs()));
    }
    round
}

/// Writes to one key repeatedly, and stops once the cluster acknowledges a put that was sent after
/// the election. Failed puts are not retried.
async fn write(
    client: Client,
    key: String,
    pause: Duration,
    progress: Arc<Progress>,
) -> RequestStats {
    let mut stats = RequestStats { key, ..RequestStats::default() };
    stats.put(&client).await;
    progress.started.wait().await;
    loop {
        let is_last = progress.is_elected.load(Relaxed);
        if stats.put(&client).await && is_last {
            return stats;
        }
        tokio::time::sleep(pause).await;
    }
}

impl RequestStats {
    /// Sends one put, and returns whether it was acknowledged. The client's timeout is longer than
    /// the servers' request timeout.
    async fn put(&mut self, client: &Client) -> bool {
        let started_at = Instant::now();
        let outcome = client.put(&self.key, "value", TIMEOUT).await;
        self.max_latency = self.max_latency.max(started_at.elapsed());
        match outcome {
            Outcome::Acknowledged { .. } => self.acknowledged += 1,
            Outcome::Rejected | Outcome::Unsent => self.rejected += 1,
            Outcome::Unknown { .. } => self.unknown += 1,
        }
        matches!(outcome, Outcome::Acknowledged { .. })
    }
}

impl Round {
    fn add(&mut self, stats: &RequestStats, version: u64) {
        let failed = stats.rejected + stats.unknown;
        self.requests += stats.acknowledged + failed;
        self.failed += failed;
        self.max_latency = self.max_latency.max(stats.max_latency);
        match version.checked_sub(stats.acknowledged) {
            Some(more) if more <= stats.unknown => self.failed_but_applied += more,
            _ => self.wrong_keys += 1,
        }
    }
}
