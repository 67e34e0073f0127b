//! Compares the throughput of our server and etcd for puts, gets and range reads. Each runs as
//! three processes on the local disk, and the same client measures them alternately.

#[path = "../common/mod.rs"]
mod common;
mod workload;

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use littleraft_benches::{Bound, Report, parse_seconds};
use littleraft_launcher::{Addresses, Cluster};
use workload::{Load, Round, Workload};

#[derive(Parser)]
struct Options {
    /// The only workload to measure
    #[arg(long)]
    workload: Option<Workload>,
    /// The number of measurements
    #[arg(long, default_value = "5")]
    rounds: usize,
    /// The length of each measurement
    #[arg(long, value_parser = parse_seconds, default_value = "5")]
    seconds: Duration,
    /// The number of clients
    #[arg(long, default_value = "256")]
    clients: usize,
    /// The number of connections that they share
    #[arg(long, default_value = "16")]
    connections: usize,
    /// The size of a value
    #[arg(long, default_value = "256")]
    bytes: usize,
    /// Send requests to all members, and not only to the leader
    #[arg(long)]
    all_members: bool,
    #[command(flatten)]
    servers: common::Servers,
}

#[tokio::main]
async fn main() -> ExitCode {
    let options = Options::parse();
    let load = Load {
        clients: options.clients,
        connections: options.connections,
        bytes: options.bytes,
        time: options.seconds,
        all_members: options.all_members,
    };
    let mut report = Report::new("server", options.servers.flags.json);
    for workload in options.workload.map_or(Workload::ALL.to_vec(), |only| vec![only]) {
        let mut clusters = Vec::new();
        let mut results = Vec::new();
        for product in options.servers.products() {
            let members: [Addresses; 3] = std::array::from_fn(|_| Addresses::free());
            let cluster = Cluster::start(&product, &members, &options.servers.flags.dir);
            load.populate(&cluster).await;
            clusters.push(cluster);
            results.push((product.name, Vec::new()));
        }
        for _ in 0..options.rounds {
            for (cluster, (_, rounds)) in clusters.iter().zip(&mut results) {
                rounds.push(load.measure(workload, cluster).await);
            }
        }
        report_results(&mut report, workload, &results);
    }
    report.finish()
}

fn report_results(report: &mut Report, workload: Workload, results: &[(&str, Vec<Round>)]) {
    let (rate_target, cpu_target) = match workload {
        Workload::Put => (Some(Bound::AtLeast(1.5)), Some(Bound::AtMost(0.5))),
        Workload::Get => (Some(Bound::AtLeast(1.3)), None),
        Workload::Range => (Some(Bound::AtLeast(1.0)), None),
    };
    let mut add = |what, unit, pick, target| {
        let what = format!("{workload} {what}");
        common::compare(report, &what, unit, results, pick, target);
    };
    add("throughput", "requests/s", |round| round.rate, rate_target);
    add("median", "ms", |round| round.p50_ms, None);
    add("p99", "ms", |round| round.p99_ms, None);
    add("CPU time", "us/request", |round| round.cpu_us, cpu_target);
}
