//! Measures the durable write latency of a three-process cluster on loopback, and compares it with
//! the lower bound that the hardware allows, which is a bare loop of send, write, sync and reply.
//! It also measures how long after the leader the followers of an idle cluster apply a write.

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use littleraft_benches::{
    Bound, Cluster, Flags, Floor, Report, Spread, WriteStats, parse_seconds, run_replica_if_child,
    temp_dir_in,
};

const FLOOR_RATIO_MAX: f64 = 4.0;
/// The size of one write.
const FLOOR_BATCH_BYTES: usize = 64;
const FOLLOWER_LAG_MAX_MS: f64 = 2.0;
/// The client counts to measure. Each client has one write in flight at a time.
const CLIENTS: [u64; 3] = [1, 64, 256];

#[derive(Parser)]
struct Options {
    /// The number of measurements
    #[arg(long, default_value = "35")]
    rounds: usize,
    /// The length of each measurement
    #[arg(long, value_parser = parse_seconds, default_value = "0.4")]
    seconds: Duration,
    #[command(flatten)]
    flags: Flags,
}

fn main() -> ExitCode {
    run_replica_if_child();
    let options = Options::parse();
    // Keep the rounds short, so that the write latency and its lower bound are measured under the
    // same conditions.
    let time = options.seconds;
    let dir = &options.flags.dir;
    let floor_dir = temp_dir_in(dir);
    let mut floor = Floor::prepare(floor_dir.path()).expect("failed to create the files");
    let mut cluster = Cluster::start(dir);
    let leader = cluster.leader();
    // Warm up, so that the first WAL segments are allocated.
    cluster.member(leader).write(CLIENTS[1], time);
    let mut floors = Vec::new();
    let mut lags = Vec::new();
    let mut results = vec![Vec::new(); CLIENTS.len()];
    for _ in 0..options.rounds {
        floors.push(floor.measure(FLOOR_BATCH_BYTES, time).expect("bare loop failed").median_us);
        lags.push(cluster.follower_lag().as_secs_f64() * 1e3);
        for (clients, results) in CLIENTS.iter().zip(&mut results) {
            results.push(cluster.member(leader).write(*clients, time));
        }
    }
    let mut report = Report::new("durable", options.flags.json);
    summarize(&mut report, &floors, &results);
    let limit = Bound::AtMost(FOLLOWER_LAG_MAX_MS);
    report.check("idle cluster: follower lag", "ms", Spread::of(&lags), limit);
    report.finish()
}

fn summarize(report: &mut Report, floors: &[f64], results: &[Vec<WriteStats>]) {
    report.figure("floor: median", "us", Spread::of(floors));
    for (clients, results) in CLIENTS.iter().zip(results) {
        let of = |pick: fn(&WriteStats) -> f64| results.iter().map(pick).collect::<Vec<f64>>();
        let name = |what: &str| format!("{clients} clients: {what}");
        report.figure(&name("acknowledged"), "writes/s", Spread::of(&of(|stats| stats.rate)));
        report.figure(&name("median"), "us", Spread::of(&of(|stats| stats.median_us)));
        report.figure(&name("99th percentile"), "us", Spread::of(&of(|stats| stats.p99_us)));
        let syncs = Spread::of(&of(|stats| stats.syncs));
        report.figure(&name("leader's flushes per write"), "", syncs);
    }
    let medians: Vec<f64> = results[0].iter().map(|result| result.median_us).collect();
    let ratio = Spread::of_ratios(&medians, floors);
    report.check(
        "1 client's median over the floor",
        "times",
        ratio,
        Bound::AtMost(FLOOR_RATIO_MAX),
    );
}
