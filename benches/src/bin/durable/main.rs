//! Measures the durable write latency of a three-process cluster on loopback, and compares it with
//! the lower bound that the hardware allows. To measure the lower bound, the same run has three
//! processes concurrently perform a raw TCP round trip followed by a raw write and fsync.
//! It also measures how long after the leader the followers of an idle cluster apply a write.
//!
//! `durable [--rounds 35] [--seconds 0.4] [--dir path] [--json]`

mod floor;

use std::process::ExitCode;
use std::time::Duration;

use floor::Floor;
use littleraft_benches::{
    Bound, Cluster, Options, Report, Spread, WriteStats, run_replica_if_child,
};

const FLOOR_RATIO_MAX: f64 = 2.5;
const FOLLOWER_LAG_MAX_MS: f64 = 2.0;
/// The client counts to measure. Each client has one write in flight at a time.
const CLIENTS: [u64; 3] = [1, 64, 256];

fn main() -> ExitCode {
    run_replica_if_child();
    floor::run_probe_if_child();
    let options = Options::from_command_line();
    let rounds: usize = options.or("--rounds", 35);
    // Keep the rounds short, so that the write latency and its lower bound are measured under the
    // same conditions.
    let time = Duration::from_secs_f64(options.or("--seconds", 0.4));
    let dir = options.find("--dir");
    let mut floor = Floor::prepare(dir.clone());
    let mut cluster = Cluster::start(dir);
    let leader = cluster.leader();
    // Warm up, so that the first WAL segments are allocated.
    cluster.member(leader).write(CLIENTS[1], time);
    let mut floors = Vec::new();
    let mut lags = Vec::new();
    let mut results = vec![Vec::new(); CLIENTS.len()];
    for _ in 0..rounds {
        floors.push(floor.measure(time));
        lags.push(cluster.follower_lag().as_secs_f64() * 1e3);
        for (clients, results) in CLIENTS.iter().zip(&mut results) {
            results.push(cluster.member(leader).write(*clients, time));
        }
    }
    let mut report = Report::new("durable", &options);
    summarize(&mut report, &floors, &results);
    let limit = Bound::AtMost(FOLLOWER_LAG_MAX_MS);
    report.check("idle cluster: follower lag", "ms", Spread::of(&lags), limit);
    report.finish()
}

fn summarize(report: &mut Report, floors: &[floor::Round], results: &[Vec<WriteStats>]) {
    let of = |pick: fn(&floor::Round) -> f64| floors.iter().map(pick).collect::<Vec<f64>>();
    let floor = of(|round| round.both_us);
    report.figure("floor: TCP round trip", "us", Spread::of(&of(|round| round.trip_us)));
    report.figure("floor: write and flush", "us", Spread::of(&of(|round| round.sync_us)));
    report.figure("floor: both", "us", Spread::of(&floor));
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
    let ratio = Spread::of_ratios(&medians, &floor);
    report.check(
        "1 client's median over the floor",
        "times",
        ratio,
        Bound::AtMost(FLOOR_RATIO_MAX),
    );
}
