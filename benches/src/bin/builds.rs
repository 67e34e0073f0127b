//! Compares two builds of these benchmarks. Both clusters run at the same time and are measured
//! alternately in short rounds. With `--round-trip`, adds that many milliseconds between the
//! replicas, and checks only the throughput of pipelined writes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use littleraft_benches::{
    Bound, Cluster, Flags, Report, Spread, parse_seconds, run_replica_if_child,
};

/// The operations, each with its numbers of clients.
const WORKLOADS: [(&str, &[u64]); 5] = [
    ("write", &[1, 64, 256]),
    ("read", &[1, 64]),
    ("read-at-least", &[1, 64]),
    ("read-stale", &[1, 64]),
    ("query", &[1, 64]),
];
/// The numbers of pipelined writes in flight.
const IN_FLIGHT: [u64; 2] = [64, 4_096];
const THROUGHPUT_RATIO_MIN: f64 = 0.95;
const IDLE_TIME: Duration = Duration::from_secs(4);

/// A cluster of one build, and its measurements by name and unit.
struct Side<'a> {
    cluster: Cluster,
    samples: &'a mut BTreeMap<(String, &'static str), Vec<f64>>,
}

#[derive(Parser)]
struct Options {
    /// The benchmark binary of another commit
    #[arg(long)]
    before: PathBuf,
    /// The binary to compare it with, instead of this one
    #[arg(long)]
    after: Option<PathBuf>,
    /// The number of starts of both clusters
    #[arg(long, default_value = "5")]
    starts: usize,
    /// The number of measurements
    #[arg(long, default_value = "4")]
    rounds: usize,
    /// The length of each measurement [default: 0.2, or 2 with --round-trip]
    #[arg(long, value_parser = parse_seconds)]
    seconds: Option<Duration>,
    /// Add this many milliseconds between the replicas, and check only the throughput
    #[arg(long)]
    round_trip: Option<u64>,
    #[command(flatten)]
    flags: Flags,
}

fn main() -> ExitCode {
    run_replica_if_child();
    let options = Options::parse();
    let own = std::env::current_exe().expect("current executable should have a path");
    let (before, after) = (&options.before, options.after.as_ref().unwrap_or(&own));
    let round_trip = options.round_trip.map(Duration::from_millis);
    let mut old = BTreeMap::new();
    let mut new = BTreeMap::new();
    // Restart the clusters several times to average out random effects, such as file placement,
    // that stay constant for the lifetime of a cluster.
    for _ in 0..options.starts {
        let sides = [(before, &mut old), (after, &mut new)].map(|(program, samples)| Side {
            cluster: Cluster::start_delayed(
                program.clone(),
                &options.flags.dir,
                round_trip.unwrap_or_default(),
            ),
            samples,
        });
        match round_trip {
            Some(_) => measure_throughput(sides, &options),
            None => measure(sides, &options),
        }
    }
    let mut report = Report::new("builds", options.flags.json);
    for (((name, unit), old), new) in old.iter().zip(new.values()) {
        report.figure(&format!("{name} before"), unit, Spread::of(old));
        report.figure(&format!("{name} after"), unit, Spread::of(new));
        let name = format!("{name} after / before");
        let ratio = Spread::of_ratios(new, old);
        match round_trip {
            Some(_) => report.check(&name, "times", ratio, Bound::AtLeast(THROUGHPUT_RATIO_MIN)),
            None => report.figure(&name, "times", ratio),
        }
    }
    report.finish()
}

fn measure(mut sides: [Side<'_>; 2], options: &Options) {
    let time = options.seconds.unwrap_or(Duration::from_millis(200));
    let cpu_before = sides.each_mut().map(|side| side.cluster.cpu_time());
    thread::sleep(IDLE_TIME);
    for (side, before) in sides.iter_mut().zip(cpu_before) {
        let share = (side.cluster.cpu_time() - before).div_duration_f64(IDLE_TIME);
        side.record("idle CPU time", "ms/s", share * 1e3);
    }
    for _ in 0..options.rounds {
        for (operation, counts) in WORKLOADS {
            for clients in counts {
                for side in &mut sides {
                    side.run(operation, *clients, time);
                }
            }
        }
        // Alternate which side goes first.
        sides.reverse();
    }
    for side in &mut sides {
        let transfer = side.cluster.member(1).transfer_snapshot();
        side.record("snapshot transfer at 150 ms", "s", transfer.as_secs_f64());
    }
    sides.iter_mut().for_each(Side::fail_over);
}

fn measure_throughput(mut sides: [Side<'_>; 2], options: &Options) {
    let time = options.seconds.unwrap_or(Duration::from_secs(2));
    for (role, offset) in [("leader", 0), ("follower", 1)] {
        for count in IN_FLIGHT {
            // Warm up, so that WAL segments are allocated and flow control has adapted to the load.
            for side in &mut sides {
                side.throughput(offset, count, time);
            }
            for _ in 0..options.rounds {
                for side in &mut sides {
                    let rate = side.throughput(offset, count, time);
                    side.record(&format!("{role}, {count} in flight:"), "writes/s", rate);
                }
                sides.reverse();
            }
        }
    }
}

impl Side<'_> {
    /// Returns the writes per second through the member that is `offset` ids after the leader.
    fn throughput(&mut self, offset: u64, in_flight: u64, time: Duration) -> f64 {
        let id = (self.cluster.leader() - 1 + offset) % 3 + 1;
        self.cluster.member(id).run("pipelined-write", in_flight, time).rate
    }

    fn run(&mut self, operation: &str, clients: u64, time: Duration) {
        let leader = self.cluster.leader();
        let cpu_before = self.cluster.cpu_time();
        let stats = self.cluster.member(leader).run(operation, clients, time);
        let cpu_micros = (self.cluster.cpu_time() - cpu_before).as_secs_f64() * 1e6;
        for (figure, unit, value) in [
            ("median", "us", stats.median_us),
            ("p99", "us", stats.p99_us),
            ("throughput", "ops/s", stats.rate),
            ("CPU time", "us/op", cpu_micros / stats.count),
        ] {
            self.record(&format!("{operation}, {clients} clients: {figure}"), unit, value);
        }
    }

    fn fail_over(&mut self) {
        let leader = self.cluster.leader();
        let started_at = Instant::now();
        self.cluster.member(leader).kill();
        let follower = self.cluster.member(leader % 3 + 1);
        follower.probe();
        follower.wait_for_probe();
        self.record("failover", "ms", started_at.elapsed().as_secs_f64() * 1e3);
    }

    fn record(&mut self, name: &str, unit: &'static str, value: f64) {
        self.samples.entry((name.into(), unit)).or_default().push(value);
    }
}
