//! Compares the latency of a linearizable read on the leader, with and without learners. Both
//! clusters run at the same time and are measured alternately in short rounds.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use littleraft_benches::{
    Bound, Cluster, Flags, Report, Spread, parse_seconds, run_replica_if_child,
};

const LATENCY_RATIO_MAX: f64 = 1.5;
/// Long enough for all members to connect to each other.
const WARM_UP: Duration = Duration::from_secs(2);

#[derive(Parser)]
struct Options {
    /// Run the replicas from this benchmark binary of another commit
    #[arg(long)]
    program: Option<PathBuf>,
    /// The number of learners
    #[arg(long, default_value = "20")]
    learners: NonZeroUsize,
    /// The number of measurements
    #[arg(long, default_value = "25")]
    rounds: usize,
    /// The length of each measurement
    #[arg(long, value_parser = parse_seconds, default_value = "0.2")]
    seconds: Duration,
    #[command(flatten)]
    flags: Flags,
}

fn main() -> ExitCode {
    run_replica_if_child();
    let options = Options::parse();
    let own = std::env::current_exe().expect("current executable should have a path");
    let program = options.program.unwrap_or(own);
    let time = options.seconds;
    let count = options.learners.get();
    let start = || Cluster::start_program(program.clone(), &options.flags.dir, false);
    let mut without = start();
    let mut with = start();
    let learner = (0..count).map(|_| with.add_learner()).max();
    let learner = learner.expect("there should be a learner");
    read_micros(&mut without, WARM_UP);
    read_micros(&mut with, WARM_UP);
    let (baseline, latencies): (Vec<_>, Vec<_>) = (0..options.rounds)
        .map(|_| (read_micros(&mut without, time), read_micros(&mut with, time)))
        .unzip();

    let mut report = Report::new("learners", options.flags.json);
    report.figure("read without learners", "us", Spread::of(&baseline));
    report.figure(&format!("read with {count} learners"), "us", Spread::of(&latencies));
    let ratio = Spread::of_ratios(&latencies, &baseline);
    report.check("with / without", "times", ratio, Bound::AtMost(LATENCY_RATIO_MAX));
    let leader = without.leader();
    report_resources(&mut report, "leader without learners", &mut without, leader);
    let leader = with.leader();
    for (role, id) in [("leader", leader), ("follower", leader % 3 + 1), ("learner", learner)] {
        report_resources(&mut report, role, &mut with, id);
    }
    report.finish()
}

/// Returns the median latency of one client's reads.
fn read_micros(cluster: &mut Cluster, time: Duration) -> f64 {
    let leader = cluster.leader();
    cluster.member(leader).run("read", 1, time).median_us
}

fn report_resources(report: &mut Report, role: &str, cluster: &mut Cluster, id: u64) {
    if let Some((threads, descriptors)) = cluster.member(id).threads_and_descriptors() {
        report.figure(&format!("{role}: threads"), "", Spread::of(&[threads as f64]));
        report.figure(&format!("{role}: descriptors"), "", Spread::of(&[descriptors as f64]));
    }
}
