//! Compares Little Raft with openraft on the workload of openraft's `minimal` benchmark: three
//! in-memory replicas in one process, empty commands, and clients that wait for each write.
//!
//! On both sides, the clients are tasks on one runtime. As in openraft's benchmark, that runtime
//! has one thread, and openraft's own tasks run on a second runtime with 16 threads. With
//! `--one-runtime`, all tasks share a runtime with one thread per core, which is openraft's best
//! configuration on hosts with few cores.
//!
//! The benchmark prints both throughputs and their ratio. It has no pass threshold, because most
//! applications are limited by disk and network latency.

mod builds;
mod openraft_side;
mod our_side;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use littleraft_benches::{Report, Spread, parse_seconds};
use tokio::runtime::{Builder, Runtime};

/// The numbers of concurrent clients.
const CLIENTS: [u64; 3] = [1, 64, 4096];

#[derive(Parser)]
struct Options {
    /// The number of measurements
    #[arg(long, default_value = "5")]
    rounds: usize,
    /// The length of each measurement
    #[arg(long, value_parser = parse_seconds, default_value = "2")]
    seconds: Duration,
    /// The only number of clients to measure
    #[arg(long)]
    clients: Option<u64>,
    /// Run all tasks on one runtime
    #[arg(long)]
    one_runtime: bool,
    /// The only side to measure
    #[arg(long, value_parser = ["ours", "openraft"])]
    only: Option<String>,
    /// Compare with this binary of another commit, instead of openraft
    #[arg(long)]
    before: Option<PathBuf>,
    /// Print one JSON object at the end
    #[arg(long)]
    json: bool,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let rounds = options.rounds;
    let time = options.seconds;
    let clients = options.clients.map_or(CLIENTS.to_vec(), |count| vec![count]);
    let only = &options.only;
    let is_selected = |side: &str| only.as_ref().is_none_or(|only| only == side);
    let runtimes = Runtimes::start(options.one_runtime);
    let mut report = Report::new("memory", options.json);
    for clients in clients {
        if let Some(before) = &options.before {
            builds::compare(&mut report, before, clients, rounds, time);
            continue;
        }
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..rounds {
            if is_selected("openraft") {
                theirs.push(measure_openraft(&runtimes, clients, time));
            }
            if is_selected("ours") {
                ours.push(runtimes.clients.block_on(measure_ours(clients, time)));
            }
        }
        let name = |what: &str| format!("{clients} clients: {what}");
        for (side, rates) in [("openraft", &theirs), ("little-raft", &ours)] {
            if !rates.is_empty() {
                report.figure(&name(side), "writes/s", Spread::of(rates));
            }
        }
        if only.is_none() {
            let ratio = Spread::of_ratios(&ours, &theirs);
            report.figure(&name("ratio"), "times", ratio);
        }
    }
    report.finish()
}

struct Runtimes {
    clients: Runtime,
    /// A separate runtime for openraft, unless it shares the clients' runtime.
    openraft: Option<Runtime>,
}

impl Runtimes {
    fn start(is_shared: bool) -> Self {
        let build = |threads: Option<usize>| {
            let mut builder = Builder::new_multi_thread();
            if let Some(count) = threads {
                builder.worker_threads(count);
            }
            builder.enable_all().build().expect("runtime should start")
        };
        if is_shared {
            Self { clients: build(None), openraft: None }
        } else {
            Self { clients: build(Some(1)), openraft: Some(build(Some(16))) }
        }
    }
}

fn measure_openraft(runtimes: &Runtimes, clients: u64, time: Duration) -> f64 {
    let own = runtimes.openraft.as_ref().unwrap_or(&runtimes.clients);
    let cluster = own.block_on(openraft_side::Cluster::start());
    let rate = runtimes.clients.block_on(rate(clients, time, cluster.leader()));
    own.block_on(cluster.stop());
    rate
}

async fn measure_ours(clients: u64, time: Duration) -> f64 {
    let cluster = our_side::Cluster::start().await;
    rate(clients, time, cluster.leader()).await
}

/// A client that waits until its write is acknowledged.
trait Client: Clone + Send + Sync + 'static {
    fn write(&self) -> impl Future<Output = ()> + Send;
}

/// Returns the throughput of `clients` concurrent tasks, in writes per second.
async fn rate(clients: u64, time: Duration, client: impl Client) -> f64 {
    let started_at = Instant::now();
    let tasks: Vec<_> = (0..clients)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move {
                let mut count = 0u64;
                while started_at.elapsed() < time {
                    client.write().await;
                    count += 1;
                }
                count
            })
        })
        .collect();
    let mut count = 0;
    for task in tasks {
        count += task.await.expect("client should not panic");
    }
    count as f64 / started_at.elapsed().as_secs_f64()
}
