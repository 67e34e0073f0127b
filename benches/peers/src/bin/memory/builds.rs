//! Compares the throughput of this build of Little Raft with that of another build.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use littleraft_benches::{Report, Spread};
use serde_json::Value;

/// Runs both builds alternately. `before` is this benchmark's binary from another commit.
pub fn compare(report: &mut Report, before: &Path, clients: u64, rounds: usize, time: Duration) {
    let after = std::env::current_exe().expect("current executable should have a path");
    let programs = [before, &after];
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        // Alternate which side goes first.
        for side in [round % 2, 1 - round % 2] {
            rates[side].push(measure(programs[side], clients, time));
        }
    }
    let [before, after] = rates;
    let name = |what: &str| format!("{clients} clients: {what}");
    report.figure(&name("before"), "writes/s", Spread::of(&before));
    report.figure(&name("after"), "writes/s", Spread::of(&after));
    let ratio = Spread::of_ratios(&after, &before);
    report.figure(&name("after / before"), "times", ratio);
}

/// Runs one round in a new process, and returns its throughput in writes per second.
fn measure(program: &Path, clients: u64, time: Duration) -> f64 {
    let output = Command::new(program)
        .args(["--only", "ours", "--rounds", "1", "--json"])
        .args(["--clients", &clients.to_string()])
        .args(["--seconds", &time.as_secs_f64().to_string()])
        .output()
        .expect("benchmark should start");
    assert!(output.status.success(), "benchmark failed: {output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("report should be JSON");
    let rate = report[format!("{clients} clients: little-raft")]["median"].as_f64();
    rate.expect("report should contain the throughput")
}
