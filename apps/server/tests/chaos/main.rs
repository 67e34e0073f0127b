//! Runs five real servers under load while injecting faults.
//!
//! The client history must be linearizable, no acknowledged write may be lost, and the guarantees
//! of watches, locks and leases must hold. See `apps/system/README.md`.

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
use verdict::judge;
use workload::Workload;

/// The timeout for recovery and all checks after the last fault.
const AFTERWARDS: Duration = Duration::from_secs(240);

#[test]
fn five_servers_stay_linearizable_under_faults() {
    let settings = Settings::from_environment();
    let folder = temp_dir();
    let journal = Arc::new(Journal::new());
    let run = run(&settings, &folder, &journal);
    let runtime = tokio::runtime::Runtime::new().expect("runtime should start");
    let bound = settings.time + AFTERWARDS;
    let ended = runtime.block_on(async { tokio::time::timeout(bound, run).await });
    runtime.shutdown_background();
    let ended = ended.unwrap_or_else(|_| Err(format!("test timed out after {bound:?}")));
    match ended {
        Ok(seen) => println!("{journal}\nseed {}: {seen}", settings.seed),
        Err(reason) => {
            let kept = folder.keep();
            let command = settings.command();
            panic!(
                "injected faults:\n{journal}\n{reason}\n\nserver logs: {}\nto reproduce: \
                 {command}\n",
                kept.display()
            )
        }
    }
}

async fn run(
    settings: &Settings,
    folder: &TempDir,
    journal: &Arc<Journal>,
) -> Result<String, String> {
    let mut rng = Rng::with_seed(settings.seed);
    let witness = rng.bool().then(|| rng.usize(..COUNT));
    let cluster = Cluster::start(folder.path(), Arc::clone(journal), rng.fork(), witness).await;
    if let Some(place) = witness {
        journal.note(format!("{} is a witness", cluster.name(place)));
    }
    let workload = Workload::start(&cluster.clients(), journal, &mut rng);
    let mut nemesis = Nemesis::new(cluster, rng.fork());
    let clients = Clients::start(&nemesis.cluster.clients(), journal, &mut rng);
    nemesis.inject_faults(settings.time).await?;
    nemesis.recover_all().await?;
    let observations = workload.stop().await;
    let counts = observations.counts;
    let seen = clients.judge(&nemesis.cluster).await?;
    judge(&nemesis.cluster, observations).await?;
    Ok(format!("{counts:?}, {seen}"))
}
