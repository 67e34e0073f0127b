//! Checks that a client that floods one replica with slow commands does not starve the light
//! clients of the other two. Each case has a new cluster, which has not yet applied a command.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use littleraft_benches::{
    Bound, Cluster, Flags, Outcomes, Report, Spread, median, parse_seconds, run_replica_if_child,
};

const P99_MILLIS_MAX: f64 = 2_000.0;
const TIMEOUTS: [(&str, Option<Duration>); 2] =
    [("default", None), ("60 s", Some(Duration::from_secs(60)))];

#[derive(Parser)]
struct Options {
    /// Run the replicas from this benchmark binary of another commit
    #[arg(long)]
    program: Option<PathBuf>,
    /// The length of each measurement
    #[arg(long, value_parser = parse_seconds, default_value = "15")]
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
    let mut report = Report::new("flood", options.flags.json);
    for role in ["leader", "follower"] {
        for (description, timeout) in TIMEOUTS {
            let mut cluster = Cluster::start_program(program.clone(), &options.flags.dir, false);
            let leader = cluster.leader();
            let flooded = if role == "leader" { leader } else { leader % 3 + 1 };
            let others = [flooded % 3 + 1, (flooded + 1) % 3 + 1];
            cluster.member(flooded).start_flood(time, timeout);
            for id in others {
                cluster.member(id).start_light_load(time);
            }
            let flood = cluster.member(flooded).wait_for_outcomes();
            let light = others.map(|id| cluster.member(id).wait_for_outcomes());
            summarize(&mut report, &format!("{role}, {description}"), &flood, &light);
        }
    }
    report.finish()
}

/// Reports the errors of both light clients, and the latency of the slower one.
fn summarize(report: &mut Report, case: &str, flood: &Outcomes, light: &[Outcomes; 2]) {
    let slower =
        |pick: fn(&[f64]) -> f64| pick(&light[0].latencies_ms).max(pick(&light[1].latencies_ms));
    let errors: u32 = light.iter().map(|client| client.busy + client.unknown + client.other).sum();
    for (name, unit, value, limit) in [
        ("light: errors", "commands", errors.into(), Some(0.0)),
        ("light: median", "ms", slower(|sorted| median(sorted.to_vec())), None),
        (
            "light: p99",
            "ms",
            slower(|sorted| sorted[sorted.len() * 99 / 100]),
            Some(P99_MILLIS_MAX),
        ),
        ("flood: ok", "commands", flood.ok.into(), None),
        ("flood: busy", "commands", flood.busy.into(), None),
        ("flood: unknown", "commands", flood.unknown.into(), Some(0.0)),
        ("flood: other errors", "commands", flood.other.into(), None),
        ("flood: throughput", "commands/s", f64::from(flood.ok) / flood.seconds, None),
    ] {
        let name = format!("{case}, {name}");
        match limit {
            Some(limit) => report.check(&name, unit, Spread::of(&[value]), Bound::AtMost(limit)),
            None => report.figure(&name, unit, Spread::of(&[value])),
        }
    }
}
