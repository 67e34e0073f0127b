//! Measures how long the test cluster takes for a virtual hour of three replicas, with one write
//! per second.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use littleraft::{Context, StateMachine};
use littleraft_benches::{Bound, Report, Spread};
use littleraft_testing::{App, Test};
use serde::{Deserialize, Serialize};
use tokio::time::interval;

const WRITES: u64 = 3_600;

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, add: u64, _: &Context) -> u64 {
        self.0 += add;
        self.0
    }
}

#[derive(Parser)]
struct Options {
    /// The number of measurements
    #[arg(long, default_value = "3")]
    rounds: u64,
    /// Print one JSON object at the end
    #[arg(long)]
    json: bool,
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> ExitCode {
    let options = Options::parse();
    let mut seconds = Vec::new();
    let test = Test::new(App::new(Counter::default))
        .seeds(1..=options.rounds)
        .time_limit(Duration::from_secs(2 * WRITES));
    test.run(async |cluster| {
        let started_at = Instant::now();
        let mut ticks = interval(Duration::from_secs(1));
        for total in 1..=WRITES {
            ticks.tick().await;
            assert_eq!(cluster.any().await.propose(1).await, Ok(total));
        }
        seconds.push(started_at.elapsed().as_secs_f64());
    })
    .await;
    let mut report = Report::new("virtual_time", options.json);
    report.check("a virtual hour", "s", Spread::of(&seconds), Bound::AtMost(2.5));
    report.finish()
}
