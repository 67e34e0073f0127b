//! Measures how long writes are unavailable after the leader is killed or paused. With
//! `--no-faults`, checks that the cluster keeps its leader under load. With `--paused-follower`,
//! measures how much a paused follower reduces throughput.

use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use littleraft_benches::{Bound, Cluster, Flags, Report, Spread, run_replica_if_child};

const PAUSE_MILLIS_MAX: f64 = 700.0;
const CRASH_MILLIS_MAX: f64 = 50.0;
/// The number of clients that write before the fault. An idle cluster would recover unrealistically
/// fast.
const CLIENTS: u64 = 4;
const UNDER_LOAD: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    Pause,
}

#[derive(Parser)]
struct Options {
    /// Make one replica a witness
    #[arg(long)]
    witness: bool,
    /// Only check that the cluster keeps its leader under load
    #[arg(long)]
    no_faults: bool,
    /// Only measure the throughput with a paused follower
    #[arg(long)]
    paused_follower: bool,
    /// The number of measurements
    #[arg(long, default_value = "7")]
    rounds: usize,
    /// The length of the load without faults
    #[arg(long, default_value = "5")]
    minutes: f64,
    /// The number of clients without faults, or with a paused follower
    #[arg(long, default_value = "64")]
    clients: u64,
    #[command(flatten)]
    flags: Flags,
}

fn main() -> ExitCode {
    run_replica_if_child();
    let options = Options::parse();
    let mut report = Report::new("failover", options.flags.json);
    let mut cluster = Cluster::start_with(&options.flags.dir, options.witness);
    if options.no_faults {
        no_faults(&mut cluster, &mut report, &options);
    } else if options.paused_follower {
        paused_follower(&mut cluster, &mut report, &options);
    } else {
        measure_failovers(&mut cluster, &mut report, options.rounds);
    }
    drop(cluster);
    report.finish()
}

fn measure_failovers(cluster: &mut Cluster, report: &mut Report, rounds: usize) {
    let mut killed = Vec::new();
    let mut paused = Vec::new();
    for _ in 0..rounds {
        killed.push(measure_failover(cluster, Fault::Kill));
        paused.push(measure_failover(cluster, Fault::Pause));
    }
    report.check(
        "kill -9 of the leader to the next write",
        "ms",
        Spread::of(&killed),
        Bound::AtMost(CRASH_MILLIS_MAX),
    );
    report.check(
        "SIGSTOP of the leader to the next write",
        "ms",
        Spread::of(&paused),
        Bound::AtMost(PAUSE_MILLIS_MAX),
    );
}

/// Kills or pauses the leader, and returns the milliseconds until each of the other replicas has
/// acknowledged a new write. Restores the old leader afterward.
fn measure_failover(cluster: &mut Cluster, fault: Fault) -> f64 {
    cluster.settle();
    let leader = cluster.leader();
    cluster.member(leader).start_load(CLIENTS);
    thread::sleep(UNDER_LOAD);
    let others: Vec<u64> = cluster.writers().filter(|id| *id != leader).collect();
    let started_at = Instant::now();
    match fault {
        Fault::Kill => cluster.member(leader).kill(),
        Fault::Pause => cluster.member(leader).pause(),
    }
    for id in &others {
        cluster.member(*id).probe();
    }
    for id in &others {
        cluster.member(*id).wait_for_probe();
    }
    let waited = started_at.elapsed();
    match fault {
        Fault::Kill => cluster.restart(leader),
        Fault::Pause => {
            cluster.member(leader).resume();
            cluster.member(leader).stop_load();
        }
    }
    waited.as_secs_f64() * 1e3
}

/// Measures the throughput with a paused follower, relative to the throughput with all three
/// replicas.
fn paused_follower(cluster: &mut Cluster, report: &mut Report, options: &Options) {
    const TIME: Duration = Duration::from_secs(2);
    let clients = options.clients;
    let mut with_all = Vec::new();
    let mut with_two = Vec::new();
    for _ in 0..options.rounds {
        cluster.settle();
        let leader = cluster.leader();
        with_all.push(cluster.member(leader).write(clients, TIME).rate);
        let mut followers = cluster.ids().filter(|id| *id != leader);
        let follower = followers.next().expect("cluster should have a follower");
        cluster.member(follower).pause();
        with_two.push(cluster.member(leader).write(clients, TIME).rate);
        cluster.member(follower).resume();
    }
    report.figure("rate with all three", "writes/s", Spread::of(&with_all));
    report.figure("with a follower paused", "writes/s", Spread::of(&with_two));
    report.check(
        "with a follower paused, over all three",
        "times",
        Spread::of_ratios(&with_two, &with_all),
        Bound::AtLeast(0.95),
    );
}

/// Checks that the term does not change under full load.
fn no_faults(cluster: &mut Cluster, report: &mut Report, options: &Options) {
    let minutes = options.minutes;
    let leader = cluster.leader();
    let before = cluster.member(leader).status();
    cluster.member(leader).start_load(options.clients);
    let started_at = Instant::now();
    thread::sleep(Duration::from_secs_f64(minutes * 60.0));
    let terms = cluster.ids().map(|id| cluster.member(id).status().term);
    let elections = terms.max().expect("cluster should have members") - before.term;
    let writes = cluster.member(leader).status().committed - before.committed;
    cluster.member(leader).stop_load();
    let rate = writes as f64 / started_at.elapsed().as_secs_f64();
    report.figure("rate meanwhile", "writes/s", Spread::of(&[rate]));
    report.figure("for", "minutes", Spread::of(&[minutes]));
    let found = Spread::of(&[elections as f64]);
    report.check("elections that nothing caused", "", found, Bound::AtMost(0.0));
}
