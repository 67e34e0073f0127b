//! Clients that use watches, locks and leases while faults are injected. The [rules](crate::rules)
//! check what these clients observe.

mod failover;
mod heartbeat;
mod lease;
mod lessee;
mod locker;
mod watcher;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use littleraft_launcher::client::{Client, Outcome};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, RECOVERY_TIMEOUT};
use crate::journal::Journal;
use crate::rules::fencing::Acquisition;
use crate::rules::leases::{Heartbeat, Lease};
use crate::rules::watches::Event;
use crate::rules::{fencing, leases, watches};
use failover::FailoverClient;
use watcher::FinalRevision;

const WATCHERS: usize = 3;
const LOCKERS: usize = 4;
const LESSEES: usize = 8;
/// The prefixes of all keys written during a run.
const PREFIXES: [&str; 7] = ["beat", "guarded", "kept/", "last", "lease/", "lock/", "register/"];
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The running clients of each kind.
pub struct Clients {
    watchers: Vec<JoinHandle<Result<Vec<Event>, String>>>,
    lockers: Vec<JoinHandle<Vec<Acquisition>>>,
    lessees: Vec<JoinHandle<Vec<Lease>>>,
    heartbeats: JoinHandle<Vec<Heartbeat>>,
    final_revision: Arc<FinalRevision>,
    end: CancellationToken,
}

impl Clients {
    pub fn start(servers: &[Client], journal: &Arc<Journal>, rng: &mut Rng) -> Self {
        let end = CancellationToken::new();
        let final_revision = Arc::new(FinalRevision::default());
        let mut failover_client = || FailoverClient::new(servers, journal, &end, rng.fork());
        Self {
            watchers: (0..WATCHERS)
                .map(|_| {
                    tokio::spawn(watcher::watch_all(failover_client(), Arc::clone(&final_revision)))
                })
                .collect(),
            lockers: (0..LOCKERS)
                .map(|_| tokio::spawn(locker::hold_and_write(failover_client())))
                .collect(),
            lessees: (0..LESSEES)
                .map(|number| tokio::spawn(lessee::hold_leases(failover_client(), number)))
                .collect(),
            heartbeats: tokio::spawn(heartbeat::write(failover_client())),
            final_revision,
            end,
        }
    }

    /// Stops the clients, checks their observations and returns a summary. All faults and other
    /// writers must have stopped.
    pub async fn verify(self, cluster: &Cluster) -> Result<String, String> {
        self.end.cancel();
        let heartbeats = self.heartbeats.await.expect("task should not panic");
        let acquisitions = all(self.lockers).await.concat();
        let leases = all(self.lessees).await.concat();
        let reader = cluster.readers().swap_remove(0);
        let last = write_last(&reader).await?;
        self.final_revision.set(last);
        let remaining = keys(&reader, last).await?;
        let mut counts =
            format!("{} leases, {} lock observations", leases.len(), acquisitions.len());
        for received in all(self.watchers).await {
            let mut received = received?;
            // Some leases expire after the last write.
            received.retain(|event| event.revision <= last);
            watches::check(&received, &remaining)?;
            counts += &format!(", {} events", received.len());
        }
        fencing::check(acquisitions)?;
        leases::check(&leases, &heartbeats, cluster.journal.degraded_at.get().copied())?;
        Ok(counts)
    }
}

async fn all<T>(clients: Vec<JoinHandle<T>>) -> Vec<T> {
    let mut received = Vec::new();
    for client in clients {
        received.push(client.await.expect("client should not panic"));
    }
    received
}

/// Writes the final key, which stops the watchers, and returns its revision.
async fn write_last(server: &Client) -> Result<i64, String> {
    let started_at = Instant::now();
    while started_at.elapsed() < RECOVERY_TIMEOUT {
        if let Outcome::Acknowledged { revision } = server.put("last", "", REQUEST_TIMEOUT).await {
            return Ok(revision);
        }
    }
    Err("writes still fail after all faults were cleared".into())
}

/// Returns the keys that exist at `revision`, with their modification revisions.
async fn keys(server: &Client, revision: i64) -> Result<BTreeMap<String, i64>, String> {
    let mut keys = BTreeMap::new();
    for prefix in PREFIXES {
        let found = server.get_all(prefix, Some(revision)).await;
        let (_, found) = found.map_err(|status| format!("cannot read {prefix}: {status}"))?;
        let name = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
        keys.extend(found.iter().map(|kv| (name(&kv.key), kv.mod_revision)));
    }
    Ok(keys)
}
