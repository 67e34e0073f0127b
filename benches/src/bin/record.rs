//! Measures the flight recorder's overhead on write throughput.
//!
//! `record [--rounds 9] [--seconds 3] [--dir path] [--json]`

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use little_raft_benches::{
    Bound, Group, Options, RECORD_BYTES, Report, Spread, run_replica_if_child,
};

const CLIENTS: u64 = 256;

fn main() -> ExitCode {
    run_replica_if_child();
    let options = Options::from_command_line();
    let mut report = Report::new("record", &options);
    let time = Duration::from_secs_f64(options.or("--seconds", 3.0));
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for round in 0..options.or("--rounds", 9) {
        let measure = |record_bytes, rates: &mut Vec<f64>| {
            let dir: Option<PathBuf> = options.find("--dir");
            let mut group = Group::start_with(dir, record_bytes, false);
            let leader = group.leader();
            rates.push(group.at(leader).write(CLIENTS, time).rate);
        };
        // Alternate which side goes first.
        match round % 2 {
            0 => (measure(RECORD_BYTES, &mut with), measure(0, &mut without)),
            _ => (measure(0, &mut without), measure(RECORD_BYTES, &mut with)),
        };
    }
    report.figure("writes with a record", "/s", Spread::of(&with));
    report.figure("writes without one", "/s", Spread::of(&without));
    let ratio = Spread::of_ratios(&with, &without);
    report.bar("with it / without it", "times", ratio, Bound::AtLeast(0.98));
    report.finish()
}
