//! Runs replicas of the counter through crashes, lost messages and failing disks, in simulated time.
mod common;

use common::Counter;
use little_raft_sim::simulate;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let command = |_: &mut little_raft_sim::Chance<'_>| b"+1".to_vec();
    let passed = simulate(Counter::default, command, 1..=20)?;
    println!("{} runs passed", passed.seeds);
    Ok(())
}
