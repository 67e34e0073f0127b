//! Sends random requests to a real etcd and to our server. All responses and watch events must be
//! equal.
//!
//! `LITTLE_RAFT_ETCD` is the path of etcd's binary, as in `differential.rs`. Each scenario
//! has its own seed and two new servers. Scenarios run for `LITTLE_RAFT_STORIES_SECONDS`, starting
//! with the seed `LITTLE_RAFT_STORIES_SEED`.

mod draw;
mod listener;
#[allow(dead_code)] // shared with another test
#[path = "../../chaos/random.rs"]
mod random;
mod shorten;
mod side;
mod step;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::bound;
use crate::common::Server;
use crate::common::skipped::skipped;
use draw::Generator;
use random::Random;
use shorten::{shorten, simplify};
use side::Side;
use step::Step;

const SEED: &str = "LITTLE_RAFT_STORIES_SEED";
const SECONDS: &str = "LITTLE_RAFT_STORIES_SECONDS";
const SECONDS_DEFAULT: u64 = 6;
const STEPS: usize = 500;
/// The number of steps between lookups of the latest revision.
const STEPS_PER_LOOKUP: usize = 5;
/// The number of concurrent scenarios, which spend most of their time waiting.
const WORKERS: usize = 3;
/// The time budget for shrinking a failure.
const SHORTENING: Duration = Duration::from_secs(90);

/// The first difference between the two servers' responses, and the steps that led to it.
struct Difference {
    scenario: Vec<Step>,
    theirs: Vec<String>,
    mine: Vec<String>,
}

/// Runs a scenario against two new servers. `next` returns the next step, given the latest
/// revision.
fn run_scenario(etcd: &Path, mut next: impl FnMut(i64) -> Option<Step>) -> Option<Difference> {
    let (etcd, ours) = (Server::etcd(etcd), Server::ours());
    bound::block_on(async {
        let (mut etcd, mut ours) = tokio::join!(Side::new(&etcd), Side::new(&ours));
        let (mut scenario, mut newest) = (Vec::new(), 0);
        loop {
            if scenario.len().is_multiple_of(STEPS_PER_LOOKUP) {
                newest = etcd.newest().await;
            }
            let step = next(newest);
            let is_over = step.is_none();
            let (theirs, mine) = match step {
                Some(step) => {
                    scenario.push(step.clone());
                    tokio::join!(etcd.answers(step.clone()), ours.answers(step))
                }
                None => tokio::join!(etcd.settle(), ours.settle()),
            };
            if theirs != mine {
                return Some(Difference {
                    scenario,
                    theirs,
                    mine,
                });
            }
            if is_over {
                return None;
            }
        }
    })
}

/// Runs the scenario for `seed` until it ends or time runs out.
fn run_random(etcd: &Path, seed: u64, has_time: impl Fn() -> bool) -> Option<Difference> {
    let mut draw = Generator {
        random: Random::new(seed),
        newest: 0,
    };
    let mut left = STEPS;
    run_scenario(etcd, |newest| {
        draw.newest = newest;
        left = left.checked_sub(1)?;
        has_time().then(|| draw.step())
    })
}

fn rerun(etcd: &Path, scenario: &[Step]) -> Option<Difference> {
    let mut scenario = scenario.iter().cloned();
    run_scenario(etcd, |_| scenario.next())
}

fn number(variable: &str, default: u64) -> u64 {
    let text = std::env::var(variable);
    text.map_or(default, |text| {
        text.parse().expect("value should be a number")
    })
}

#[test]
fn random_request_responses_match_etcd() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    let etcd = Path::new(&etcd);
    let time = Duration::from_secs(number(SECONDS, SECONDS_DEFAULT));
    let (begun, first) = (Instant::now(), number(SEED, 1));
    let next = AtomicU64::new(first);
    // A time limit of zero runs a single scenario to completion.
    let has_time = || time.is_zero() || begun.elapsed() < 2 * time;
    let run_some = || loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if let Some(difference) = run_random(etcd, seed, has_time) {
            return Some((seed, difference));
        }
        if begun.elapsed() >= time {
            return None;
        }
    };
    let tellers = if time.is_zero() { 1 } else { WORKERS };
    let found = std::thread::scope(|scope| {
        let tellers: Vec<_> = (0..tellers).map(|_| scope.spawn(run_some)).collect();
        { tellers.into_iter() }.find_map(|teller| teller.join().expect("task should not panic"))
    });
    if let Some((seed, difference)) = found {
        panic!("{}", describe(etcd, seed, difference));
    }
    let next = next.into_inner();
    println!("{} scenarios, starting at seed {first}", next - first);
}

/// Shrinks the scenario and describes how the responses differ.
fn describe(etcd: &Path, seed: u64, mut difference: Difference) -> String {
    let begun = Instant::now();
    let first = difference.scenario.clone();
    let mut fails = |scenario: &[Step]| {
        if begun.elapsed() > SHORTENING {
            return false;
        }
        let again = rerun(etcd, scenario);
        let fails = again.is_some();
        if let Some(again) = again {
            difference = again;
        }
        fails
    };
    let short = shorten(first, &mut fails);
    simplify(short, Step::simpler, &mut fails);
    let Difference {
        scenario,
        theirs,
        mine,
    } = difference;
    let only = |these: &[String], others: &[String]| {
        let only: Vec<&str> = { these.iter() }
            .filter(|line| !others.contains(line))
            .map(|line| &line[..])
            .collect();
        only.join("\n      ")
    };
    let scenario: Vec<String> = scenario.iter().map(|step| format!("{step:?}")).collect();
    format!(
        "the responses to the last of these steps differ:\n{}\netcd: {}\nours: {}\nto reproduce: \
         {SEED}={seed} {SECONDS}=0 cargo test -p littleraft-server --test program random_stories",
        scenario.join("\n"),
        only(&theirs, &mine),
        only(&mine, &theirs)
    )
}
