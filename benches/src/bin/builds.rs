//! Compares the durable write performance of two builds of these benchmarks. Both clusters run at
//! the same time and are measured alternately in short rounds.
//!
//! `builds --before PROGRAM [--after PROGRAM] [--starts 4] [--rounds 15] [--seconds 0.2] [--dir
//! path] [--json]`

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use littleraft_benches::{Group, Options, Report, Spread, WriteStats, run_replica_if_child};

const CLIENTS: [u64; 3] = [1, 64, 256];

struct Round {
    writes: WriteStats,
    /// The CPU time of the whole cluster.
    cpu_time: Duration,
}

fn main() -> ExitCode {
    run_replica_if_child();
    let options = Options::from_command_line();
    let before: PathBuf = options
        .find("--before")
        .expect("--before must be the path of a benchmark binary from another build");
    let after = options.or(
        "--after",
        std::env::current_exe().expect("current executable should have a path"),
    );
    let time = Duration::from_secs_f64(options.or("--seconds", 0.2));
    let mut rounds = CLIENTS.map(|_| [Vec::new(), Vec::new()]);
    // Restart the clusters several times to average out random effects, such as file placement,
    // that stay constant for the lifetime of a cluster.
    for _ in 0..options.or("--starts", 4) {
        let start =
            |program: &PathBuf| Group::start_of(program.clone(), options.find("--dir"), false);
        let mut groups = [&before, &after].map(start);
        for round in 0..options.or("--rounds", 15) {
            for (clients, rounds) in CLIENTS.iter().zip(&mut rounds) {
                // Alternate which side goes first.
                for side in [round % 2, 1 - round % 2] {
                    let group: &mut Group = &mut groups[side];
                    let leader = group.leader();
                    let cpu_before = group.cpu_time();
                    let writes = group.at(leader).write(*clients, time);
                    let cpu_time = group.cpu_time() - cpu_before;
                    rounds[side].push(Round { writes, cpu_time });
                }
            }
        }
    }
    let mut report = Report::new("builds", &options);
    for (clients, rounds) in CLIENTS.iter().zip(&rounds) {
        compare(
            &mut report,
            &format!("{clients} clients: median"),
            "us",
            rounds,
            |round| round.writes.median_us,
        );
        compare(
            &mut report,
            &format!("{clients} clients: throughput"),
            "writes/s",
            rounds,
            |round| round.writes.rate,
        );
        compare(
            &mut report,
            &format!("{clients} clients: CPU per write"),
            "us",
            rounds,
            |round| round.cpu_time.as_secs_f64() * 1e6 / round.writes.count,
        );
    }
    report.finish()
}

fn compare(
    report: &mut Report,
    name: &str,
    unit: &'static str,
    rounds: &[Vec<Round>; 2],
    pick: fn(&Round) -> f64,
) {
    let [before, after] = rounds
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
