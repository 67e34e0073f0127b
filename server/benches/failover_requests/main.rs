//! Measures how a leader failure affects the clients of the two other members, for our server and
//! for etcd.
//!
//! `failover_requests [--little-raft path] [--etcd path] [--rounds 20] [--clients 64]
//! [--pause-ms 10] [--dir path]`

mod cluster;
mod relay;
mod round;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use cluster::{Fault, FaultyCluster};
use littleraft_benches::{Options, Spread};
use littleraft_launcher::Product;
use round::{Load, Round};

/// The maximum time by which a request's latency may exceed the duration of the election.
const LATENCY_SLACK: Duration = Duration::from_secs(1);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let options = Options::from_command_line();
    let ours = options.find("--little-raft").map(Product::little_raft);
    let etcd = options.find("--etcd").map(Product::etcd);
    assert!(
        ours.is_some() || etcd.is_some(),
        "specify a server to measure with --little-raft or --etcd"
    );
    println!(
        "| the leader is | server | rounds | requests | failed | election, ms | \
         maximum latency, ms | versions |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    let mut missed = 0;
    for fault in Fault::ALL {
        if let Some(ours) = &ours {
            let rounds = measure(ours, fault, &options).await;
            missed += rounds.iter().filter(|round| !meets_target(round)).count();
        }
        if let Some(etcd) = &etcd {
            measure(etcd, fault, &options).await;
        }
    }
    if ours.is_some() {
        let verdict = if missed == 0 { "met" } else { "MISSED" };
        println!("\nbar: {verdict}, little-raft missed it in {missed} rounds");
    }
    ExitCode::from(u8::from(missed > 0))
}

fn meets_target(round: &Round) -> bool {
    round.failed == 0 && round.wrong_keys == 0 && round.max_latency < round.election + LATENCY_SLACK
}

/// Runs all rounds for one fault on a new cluster, and prints their table row.
async fn measure(product: &Product, fault: Fault, options: &Options) -> Vec<Round> {
    let dir: PathBuf = options.find("--dir").unwrap_or_else(std::env::temp_dir);
    let load = Load {
        clients: options.or("--clients", 64),
        pause: Duration::from_millis(options.or("--pause-ms", 10)),
    };
    let mut cluster = FaultyCluster::start(product, fault, &dir).await;
    let mut rounds = Vec::new();
    for number in 0..options.or("--rounds", 20) {
        let round = round::run(&mut cluster, load, &format!("{number}/")).await;
        eprintln!("{}, {}: {round:?}", product.name, fault.name());
        rounds.push(round);
    }
    println!("| {} | {} | {} |", fault.name(), product.name, cells(&rounds));
    rounds
}

fn cells(rounds: &[Round]) -> String {
    let sum = |pick: fn(&Round) -> u64| rounds.iter().map(pick).sum::<u64>();
    let millis = |pick: fn(&Round) -> Duration| {
        let values = rounds.iter().map(|round| pick(round).as_secs_f64() * 1e3);
        Spread::of(&values.collect::<Vec<_>>())
    };
    let versions = match (sum(|round| round.wrong_keys), sum(|round| round.failed_but_applied)) {
        (0, 0) => "exact".to_owned(),
        (0, puts) => format!("{puts} failed puts were applied"),
        (keys, _) => format!("**{keys} are wrong**"),
    };
    format!(
        "{} | {} | {} | {} | {} | {versions}",
        rounds.len(),
        sum(|round| round.requests),
        sum(|round| round.failed),
        millis(|round| round.election),
        millis(|round| round.max_latency),
    )
}
