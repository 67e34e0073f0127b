//! Compares our server with etcd on a large data set. Measures the time to restart, to take a
//! backup, and for a new member to catch up.

#[path = "../common/mod.rs"]
mod common;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use common::{POLL_INTERVAL, connect};
use littleraft_api::etcdserverpb::cluster_client::ClusterClient;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_api::etcdserverpb::{MemberAddRequest, RangeRequest, SnapshotRequest};
use littleraft_benches::{Bound, Report};
use littleraft_launcher::{Addresses, Product, Server, poll};

const VALUE_BYTES: usize = 15_000;
const QUOTA: &str = "--quota-backend-bytes=68719476736";

#[derive(Parser)]
struct Options {
    /// The size of the data
    #[arg(long, default_value = "8")]
    gigabytes: usize,
    /// The number of measurements
    #[arg(long, default_value = "3")]
    rounds: usize,
    /// The only step to measure
    #[arg(long, value_parser = ["restart", "backup", "join"])]
    only: Option<String>,
    #[command(flatten)]
    servers: common::Servers,
}

#[tokio::main]
async fn main() -> ExitCode {
    let options = Options::parse();
    let mut report = Report::new("large", options.servers.flags.json);
    let mut stores = Vec::new();
    for product in options.servers.products() {
        stores.push(Store::load(product, &options).await);
    }
    let rounds = options.rounds;
    // The join comes last and runs once, because the cluster has no quorum afterward.
    for (step, rounds) in [("restart", rounds), ("backup", rounds), ("join", 1)] {
        if options.only.as_ref().is_some_and(|only| only != step) {
            continue;
        }
        let mut results: Vec<_> =
            stores.iter().map(|store| (store.product.name, Vec::new())).collect();
        for _ in 0..rounds {
            for (store, (_, times)) in stores.iter_mut().zip(&mut results) {
                times.push(match step {
                    "restart" => store.restart().await,
                    "backup" => store.backup().await,
                    _ => store.join().await,
                });
            }
        }
        let target = Some(Bound::AtMost(1.0));
        common::compare(&mut report, step, "s", &results, Duration::as_secs_f64, target);
    }
    report.finish()
}

/// A single-member cluster that holds the data set.
struct Store {
    product: Product,
    member: Addresses,
    server: Server,
    parent: PathBuf,
    keys: usize,
}

impl Store {
    async fn load(product: Product, options: &Options) -> Self {
        let member = Addresses::free();
        let parent = options.servers.flags.dir.clone();
        let server = Server::start_with(&product, member, &[member], &parent, &[QUOTA]);
        let keys = options.gigabytes * 1_000_000_000 / VALUE_BYTES;
        wait_for_keys(member, 0).await;
        common::populate(member, keys, incompressible_value).await;
        Self { product, member, server, parent, keys }
    }

    async fn restart(&mut self) -> Duration {
        let start = Instant::now();
        self.server.kill();
        self.server.restart();
        wait_for_keys(self.member, self.keys).await;
        start.elapsed()
    }

    async fn backup(&self) -> Duration {
        let start = Instant::now();
        let mut file = tempfile::tempfile_in(&self.parent).expect("directory should be writable");
        let mut client = MaintenanceClient::new(connect(self.member).await);
        let chunks = client.snapshot(SnapshotRequest {}).await;
        let mut chunks = chunks.expect("backup should start").into_inner();
        while let Some(chunk) = chunks.message().await.expect("backup should succeed") {
            file.write_all(&chunk.blob).expect("file should be writable");
        }
        file.sync_all().expect("file should be writable");
        start.elapsed()
    }

    async fn join(&self) -> Duration {
        let start = Instant::now();
        let new = Addresses::free();
        let request = MemberAddRequest {
            peer_ur_ls: vec![format!("http://{}", new.advertised)],
            ..MemberAddRequest::default()
        };
        let mut client = ClusterClient::new(connect(self.member).await);
        let added = client.member_add(request).await;
        added.expect("member should be added");
        let flags = [QUOTA, "--initial-cluster-state=existing"];
        let members = [self.member, new];
        let _server = Server::start_with(&self.product, new, &members, &self.parent, &flags);
        wait_for_keys(new, self.keys).await;
        start.elapsed()
    }
}

/// Waits until a member serves reads and has at least `keys` keys.
async fn wait_for_keys(member: Addresses, keys: usize) {
    let count = RangeRequest {
        key: "key/".into(),
        range_end: "key0".into(),
        count_only: true,
        serializable: true,
        ..RangeRequest::default()
    };
    poll("the keys", POLL_INTERVAL, async || {
        let mut client = KvClient::new(connect(member).await);
        let response = client.range(count.clone()).await.ok()?;
        (response.get_ref().count >= keys as i64).then_some(())
    })
    .await;
}

fn incompressible_value(seed: usize) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    fastrand::Rng::with_seed(seed as u64).fill(&mut value);
    value
}
