//! Measures how a leader failure affects the clients of the two other members, for our server and
//! for etcd.

mod cluster;
mod relay;
mod round;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use cluster::{Fault, FaultyCluster};
use littleraft_benches::Spread;
use littleraft_launcher::Product;
use round::{Load, Round};

/// The maximum time by which a request's latency may exceed the duration of the election.
const LATENCY_SLACK: Duration = Duration::from_secs(1);

#[derive(Parser)]
struct Options {
    /// Our server
    #[arg(long, required_unless_present = "etcd")]
    little_raft: Option<PathBuf>,
    /// etcd
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// The number of measurements
    #[arg(long, default_value = "20")]
    rounds: usize,
    /// The number of clients
    #[arg(long, default_value = "64")]
    clients: usize,
    /// The pause between two requests of a client
    #[arg(long, default_value = "10")]
    pause_ms: u64,
    /// The directory for the data
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
    /// `cargo bench` passes this flag.
    #[arg(long, hide = true)]
    bench: bool,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let options = Options::parse();
    let ours = options.little_raft.clone().map(Product::little_raft);
    let etcd = options.etcd.clone().map(Product::etcd);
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
    let load = Load { clients: options.clients, pause: Duration::from_millis(options.pause_ms) };
    let mut cluster = FaultyCluster::start(product, fault, &options.dir).await;
    let mut rounds = Vec::new();
    for number in 0..options.rounds {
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
