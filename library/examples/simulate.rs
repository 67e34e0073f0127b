//! Tests a state machine under crashes, message loss and disk failures, in simulated time.
mod common;

use common::Counter;
use littleraft_sim::{Chance, simulate};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let workload = |chance: &mut Chance<'_>| chance.below(10);
    let passed = simulate(Counter::default, workload, 1..=20)?;
    println!("{} runs passed", passed.seeds);
    Ok(())
}
