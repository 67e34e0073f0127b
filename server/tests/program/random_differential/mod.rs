//! Sends random requests to a real etcd and to our server. All responses and watch events must be
//! equal.
//!
//! `LITTLE_RAFT_ETCD` is the path of etcd's binary, as in `differential.rs`. Each scenario
//! has its own seed and two new servers. `LITTLE_RAFT_SCENARIOS` is the number of scenarios, and
//! `LITTLE_RAFT_SCENARIOS_SEED` is the first seed.

mod generate;
mod listener;
mod shrink;
mod side;
mod step;

use std::ops::ControlFlow;
use std::path::Path;
use std::time::{Duration, Instant};

use fastrand::Rng;
use littleraft_test_support::skipped;

use crate::common::Server;
use crate::common::timeouts;
use generate::Generator;
use shrink::{shrink, simplify};
use side::Side;
use step::Step;

const SEED: &str = "LITTLE_RAFT_SCENARIOS_SEED";
const COUNT: &str = "LITTLE_RAFT_SCENARIOS";
const COUNT_DEFAULT: u64 = 6;
const STEPS: usize = 500;
/// The number of steps between lookups of the latest revision.
const STEPS_PER_LOOKUP: usize = 5;
/// The number of concurrent scenarios, which spend most of their time waiting.
const WORKERS: usize = 3;
/// The time budget for shrinking a failure.
const SHRINK_TIMEOUT: Duration = Duration::from_secs(90);

/// The first difference between the two servers' responses, and the steps that led to it.
struct Difference {
    scenario: Vec<Step>,
    expected: Vec<String>,
    actual: Vec<String>,
}

/// Runs a scenario against two new servers. `next` returns the next step, given the latest
/// revision.
fn run_scenario(etcd: &Path, mut next: impl FnMut(i64) -> Option<Step>) -> Option<Difference> {
    let etcd = Server::etcd(etcd);
    let ours = Server::single();
    timeouts::block_on(async {
        let (mut etcd, mut ours) = tokio::join!(Side::new(&etcd), Side::new(&ours));
        let mut scenario = Vec::new();
        let mut newest = 0;
        loop {
            if scenario.len().is_multiple_of(STEPS_PER_LOOKUP) {
                newest = etcd.newest().await;
            }
            let step = next(newest);
            let is_finished = step.is_none();
            let (expected, actual) = match step {
                Some(step) => {
                    scenario.push(step.clone());
                    tokio::join!(etcd.responses(step.clone()), ours.responses(step))
                }
                None => tokio::join!(etcd.sync_watches(), ours.sync_watches()),
            };
            if expected != actual {
                return Some(Difference { scenario, expected, actual });
            }
            if is_finished {
                return None;
            }
        }
    })
}

/// Runs the scenario for `seed`.
fn run_random(etcd: &Path, seed: u64) -> Option<Difference> {
    let mut generate = Generator { rng: Rng::with_seed(seed), newest: 0 };
    let mut remaining = STEPS;
    run_scenario(etcd, |newest| {
        generate.newest = newest;
        remaining = remaining.checked_sub(1)?;
        Some(generate.step())
    })
}

fn rerun(etcd: &Path, scenario: &[Step]) -> Option<Difference> {
    let mut scenario = scenario.iter().cloned();
    run_scenario(etcd, |_| scenario.next())
}

fn number(variable: &str, default: u64) -> u64 {
    let text = std::env::var(variable);
    text.map_or(default, |text| text.parse().expect("value should be a number"))
}

#[test]
fn random_request_responses_match_etcd() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    let etcd = Path::new(&etcd);
    let first = number(SEED, 1);
    let seeds = first..first + number(COUNT, COUNT_DEFAULT);
    let run = |seed| run_random(etcd, seed).map(|difference| describe(etcd, seed, difference));
    littleraft_sim::in_order(seeds, WORKERS, run, |failure| match failure {
        Some(description) => panic!("{description}"),
        None => ControlFlow::Continue(()),
    });
}

/// Shrinks the scenario and describes how the responses differ.
fn describe(etcd: &Path, seed: u64, mut difference: Difference) -> String {
    let started_at = Instant::now();
    let first = difference.scenario.clone();
    let mut fails = |scenario: &[Step]| {
        if started_at.elapsed() > SHRINK_TIMEOUT {
            return false;
        }
        let reproduced = rerun(etcd, scenario);
        let fails = reproduced.is_some();
        if let Some(reproduced) = reproduced {
            difference = reproduced;
        }
        fails
    };
    let short = shrink(first, &mut fails);
    simplify(short, Step::simpler, &mut fails);
    let Difference { scenario, expected, actual } = difference;
    let only = |lines: &[String], others: &[String]| {
        let only: Vec<&str> =
            lines.iter().filter(|line| !others.contains(line)).map(|line| &line[..]).collect();
        only.join("\n      ")
    };
    let scenario: Vec<String> = scenario.iter().map(|step| format!("{step:?}")).collect();
    format!(
        "the responses to the last of these steps differ:\n{}\netcd: {}\nours: {}\nto reproduce: \
         {SEED}={seed} {COUNT}=1 server/run-tests --test program random_differential",
        scenario.join("\n"),
        only(&expected, &actual),
        only(&actual, &expected)
    )
}
