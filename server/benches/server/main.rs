//! Compares the throughput of our server and etcd for puts, gets and range reads. Each runs as
//! three processes on the local disk, and the same client measures them alternately.
//!
//! `server [--etcd path] [--before path] [--little-raft path] [--workload put|get|range]
//! [--rounds 5] [--seconds 5] [--clients 256] [--connections 16] [--bytes 256] [--all-members]
//! [--dir path] [--json]`

#[path = "../common/mod.rs"]
mod common;
mod workload;

use std::process::ExitCode;
use std::time::Duration;

use littleraft_benches::{Bound, Options, Report};
use littleraft_launcher::{Addresses, Cluster};
use workload::{Load, Round, Workload};

#[tokio::main]
async fn main() -> ExitCode {
    let options = Options::from_command_line();
    let load = Load {
        clients: options.or("--clients", 256),
        connections: options.or("--connections", 16),
        bytes: options.or("--bytes", 256),
        time: Duration::from_secs_f64(options.or("--seconds", 5.0)),
        all_members: options.has("--all-members"),
    };
    let only = options.find("--workload");
    let mut report = Report::new("server", &options);
    for workload in only.map_or(Workload::ALL.to_vec(), |only| vec![only]) {
        let mut clusters = Vec::new();
        let mut results = Vec::new();
        for product in common::products(&options) {
            let members: [Addresses; 3] = std::array::from_fn(|_| Addresses::free());
            let cluster = Cluster::start(&product, &members, &common::parent_dir(&options));
            load.populate(&cluster).await;
            clusters.push(cluster);
            results.push((product.name, Vec::new()));
        }
        for _ in 0..options.or("--rounds", 5) {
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
