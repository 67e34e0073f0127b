//! The checks at the end of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use littleraft_history::{Call, Operation, check_each};
use littleraft_launcher::client::Client;

use crate::cluster::{Cluster, RECOVERY_TIMEOUT};
use crate::journal::Journal;
use crate::store::{Store, StoreResponse};
use crate::workload::{Observations, nanoseconds};

/// The client number of the final reads.
const READER: u64 = 0;
const POLL: Duration = Duration::from_millis(100);

/// Reads every register one last time, checks the history, and verifies that no acknowledged key
/// was lost.
pub async fn verify(cluster: &Cluster, observations: Observations) -> Result<(), String> {
    let mut history = observations.history;
    history.extend(last_reads(cluster, &history).await?);
    check_each(history).map_err(|violations| {
        let texts: Vec<String> = violations.iter().map(ToString::to_string).collect();
        texts.join("\n")
    })?;
    let readers = cluster.readers();
    check_durability(&readers[0], &observations.unique_writes).await?;
    wait_for_convergence(&readers).await
}

async fn last_reads(cluster: &Cluster, history: &[Operation]) -> Result<Vec<Operation>, String> {
    let keys: BTreeSet<&String> = history.iter().map(|operation| &operation.key).collect();
    let clients = cluster.readers();
    let mut reads = Vec::new();
    for (key, client) in keys.into_iter().zip(clients.iter().cycle()) {
        reads.push(read(client, key, &cluster.journal).await?);
    }
    Ok(reads)
}

async fn read(client: &Client, key: &str, journal: &Journal) -> Result<Operation, String> {
    let started_at = Instant::now();
    loop {
        let invoked_at = journal.elapsed();
        let mut store = Store::new(client.clone(), RECOVERY_TIMEOUT);
        let response = store.call(key, Call::Get, true).await;
        if let StoreResponse::Applied(found) = response {
            return Ok(Operation {
                client: READER,
                key: key.into(),
                call: Call::Get,
                invoked_at: nanoseconds(invoked_at),
                completed_at: Some(nanoseconds(journal.elapsed())),
                found,
            });
        }
        if started_at.elapsed() > RECOVERY_TIMEOUT {
            return Err(format!("cannot read {key} after all faults were cleared"));
        }
    }
}

async fn check_durability(
    client: &Client,
    writes: &[(String, crate::store::Value)],
) -> Result<(), String> {
    let found = client.get_all("kept/", None).await;
    let (_, found) =
        found.map_err(|status| format!("cannot read the acknowledged keys: {status}"))?;
    let found: BTreeMap<_, _> = found.into_iter().map(|kv| (kv.key, kv.value)).collect();
    let lost = writes.iter().find(|(key, value)| {
        let key = key.as_bytes();
        found.get(key).is_none_or(|found| *found != value.bytes())
    });
    match lost {
        Some((key, _)) => Err(format!("acknowledged key {key} was lost")),
        None => Ok(()),
    }
}

/// Waits until the local states of all servers are equal.
async fn wait_for_convergence(clients: &[Client]) -> Result<(), String> {
    let started_at = Instant::now();
    loop {
        let mut states = BTreeSet::new();
        for client in clients {
            let mut all = Vec::new();
            for prefix in ["kept/", "register/"] {
                let found = client.get_all_local(prefix).await;
                all.extend(found.map_err(|status| format!("local read failed: {status}"))?);
            }
            let versions = all
                .into_iter()
                .map(|kv| (kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version));
            states.insert(versions.collect::<Vec<_>>());
        }
        if states.len() == 1 {
            return Ok(());
        }
        if started_at.elapsed() > RECOVERY_TIMEOUT {
            return Err("the stores still diverge after all faults were cleared".into());
        }
        tokio::time::sleep(POLL).await;
    }
}
