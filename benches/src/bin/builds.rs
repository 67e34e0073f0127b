//! Compares the durable writes of two builds of these benchmarks. Two groups run side by side, and take short turns.
//!
//! `builds --before PROGRAM [--after PROGRAM] [--starts 4] [--rounds 15] [--seconds 0.2] [--dir path] [--json]`

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use little_raft_benches::{
    Group, Options, Pace, RECORD_BYTES, Report, Spread, be_replica_if_asked,
};

const CLIENTS: [u64; 3] = [1, 64, 256];

fn main() -> ExitCode {
    be_replica_if_asked();
    let options = Options::from_command_line();
    let before: PathBuf = options
        .find("--before")
        .expect("--before names a benchmark of another build");
    let after = options.or(
        "--after",
        std::env::current_exe().expect("this program has a path"),
    );
    let time = Duration::from_secs_f64(options.or("--seconds", 0.2));
    let mut paces = CLIENTS.map(|_| [Vec::new(), Vec::new()]);
    // A group keeps some of its luck for as long as it runs, such as the places of its files.
    for _ in 0..options.or("--starts", 4) {
        let start = |program: &PathBuf| {
            Group::start_of(program.clone(), options.find("--dir"), RECORD_BYTES, false)
        };
        let mut groups = [&before, &after].map(start);
        for round in 0..options.or("--rounds", 15) {
            for (clients, paces) in CLIENTS.iter().zip(&mut paces) {
                // Each side comes first in turn.
                for side in [round % 2, 1 - round % 2] {
                    let group: &mut Group = &mut groups[side];
                    let leader = group.leader();
                    paces[side].push(group.at(leader).write(*clients, time));
                }
            }
        }
    }
    let mut report = Report::new("builds", &options);
    for (clients, paces) in CLIENTS.iter().zip(&paces) {
        tell(
            &mut report,
            &format!("{clients} clients: median"),
            "us",
            paces,
            |result| result.median_us,
        );
        tell(
            &mut report,
            &format!("{clients} clients: rate"),
            "writes/s",
            paces,
            |result| result.rate,
        );
    }
    report.finish()
}

fn tell(
    report: &mut Report,
    name: &str,
    unit: &'static str,
    paces: &[Vec<Pace>; 2],
    pick: fn(&Pace) -> f64,
) {
    let [before, after] = paces
        .each_ref()
        .map(|results| Vec::from_iter(results.iter().map(pick)));
    report.figure(&format!("{name} before"), unit, Spread::of(&before));
    report.figure(&format!("{name} after"), unit, Spread::of(&after));
    report.figure(
        &format!("{name} after / before"),
        "times",
        Spread::of_ratios(&after, &before),
    );
}
