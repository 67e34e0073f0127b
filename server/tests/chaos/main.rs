//! Runs five real servers under load while injecting faults.
//!
//! The client history must be linearizable, no acknowledged write may be lost, and the guarantees
//! of watches, locks and leases must hold. See `server/system/README.md`.

mod clients;
mod cluster;
#[path = "../common/mod.rs"]
mod common;
mod faults;
mod journal;
mod link;
mod member;
mod nemesis;
mod network;
mod rules;
mod settings;
mod stale;
mod store;
mod verdict;
mod workload;

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use tempfile::TempDir;

use clients::Clients;
use cluster::{COUNT, Cluster};
use common::temp_dir;
use journal::Journal;
use nemesis::Nemesis;
use settings::Settings;
use verdict::verify;
use workload::Workload;

/// The timeout for recovery and all checks after the last fault.
const VERIFICATION_TIMEOUT: Duration = Duration::from_secs(240);

#[test]
fn five_servers_stay_linearizable_under_faults() {
    let settings = Settings::from_environment();
    let dir = temp_dir();
    let journal = Arc::new(Journal::new());
    let run = run(&settings, &dir, &journal);
    let runtime = tokio::runtime::Runtime::new().expect("runtime should start");
    let timeout = settings.time + VERIFICATION_TIMEOUT;
    let result = runtime.block_on(async { tokio::time::timeout(timeout, run).await });
    runtime.shutdown_background();
    let result = result.unwrap_or_else(|_| Err(format!("test timed out after {timeout:?}")));
    match result {
        Ok(summary) => println!("{journal}\nseed {}: {summary}", settings.seed),
        Err(reason) => {
            let logs = dir.keep();
            let command = settings.command();
            panic!(
                "injected faults:\n{journal}\n{reason}\n\nserver logs: {}\nto reproduce: \
                 {command}\n",
                logs.display()
            )
        }
    }
}

async fn run(settings: &Settings, dir: &TempDir, journal: &Arc<Journal>) -> Result<String, String> {
    let mut rng = Rng::with_seed(settings.seed);
    let witness = rng.bool().then(|| rng.usize(..COUNT));
    let cluster = Cluster::start(dir.path(), Arc::clone(journal), rng.fork(), witness).await;
    if let Some(slot) = witness {
        journal.record(format!("{} is a witness", cluster.name(slot)));
    }
    let workload = Workload::start(&cluster.clients(), journal, &mut rng);
    let mut nemesis = Nemesis::new(cluster, rng.fork());
    let clients = Clients::start(&nemesis.cluster.clients(), journal, &mut rng);
    nemesis.inject_faults(settings.time).await?;
    nemesis.recover_all().await?;
    let observations = workload.stop().await;
    let counts = observations.counts;
    let summary = clients.verify(&nemesis.cluster).await?;
    verify(&nemesis.cluster, observations).await?;
    Ok(format!("{counts:?}, {summary}"))
}
