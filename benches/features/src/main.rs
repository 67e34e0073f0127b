//! Measures each feature through the interface that users call, at two sizes, and alternately with
//! its baseline.

mod bench;
mod catch_up;
mod cluster;
mod commands;
mod examples;
mod http;
mod sessions;
mod test_cluster;
mod timers;
mod watches;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use littleraft_benches::{Flags, Report, parse_seconds, run_replica_if_child};

use self::bench::{Bench, Result};

#[derive(Parser)]
struct Options {
    /// The cases to run [default: all]
    cases: Vec<Case>,
    /// The number of measurements
    #[arg(long, default_value = "5")]
    rounds: usize,
    /// The length of each measurement of a rate
    #[arg(long, value_parser = parse_seconds, default_value = "0.5")]
    seconds: Duration,
    /// The directory with the binaries of the examples
    #[arg(long, default_value = "target/release/examples")]
    examples: PathBuf,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Clone, Copy, ValueEnum)]
enum Case {
    Examples,
    Timers,
    Sessions,
    Watches,
    Commands,
    CatchUp,
    TestCluster,
}

fn main() -> Result<ExitCode> {
    run_replica_if_child();
    let Options { cases, rounds, seconds, examples, flags } = Options::parse();
    let report = Report::new("features", flags.json);
    let mut bench = Bench { report, rounds, time: seconds, dir: flags.dir };
    for case in if cases.is_empty() { Case::value_variants() } else { &cases } {
        match case {
            Case::Examples => examples::run(&mut bench, &examples)?,
            Case::Timers => timers::run(&mut bench)?,
            Case::Sessions => sessions::run(&mut bench)?,
            Case::Watches => watches::run(&mut bench)?,
            Case::Commands => commands::run(&mut bench)?,
            Case::CatchUp => catch_up::run(&mut bench)?,
            Case::TestCluster => test_cluster::run(&mut bench)?,
        }
    }
    Ok(bench.report.finish())
}
