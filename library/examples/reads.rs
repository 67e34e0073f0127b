//! Four ways to read, from the newest state to the cheapest answer.
mod common;

use std::time::Duration;
use std::{env, error, fs};

use common::Counter;
use little_raft::Replica;
use little_raft::error::StartError;

fn start(id: u64) -> Result<Replica<Counter>, StartError> {
    let members = [1, 2, 3].map(|id: u64| (id, format!("127.0.0.1:715{id}")));
    let dir = env::temp_dir().join(format!("reads-{id}"));
    let _ = fs::remove_dir_all(&dir);
    let builder = Replica::builder(id).members(members).data_dir(dir);

    // The longest lease, and how far the clocks of two replicas may drift apart in that time.
    let (longest, drift) = (Duration::from_millis(400), Duration::from_millis(1));
    let builder = builder.lease_reads(longest, drift);

    builder.start(Counter::default())
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let replicas = [start(1)?, start(2)?, start(3)?];
    replicas[0].propose("+1").wait()?;

    // Linearizable: the newest state, on any replica.
    let count = replicas[1].read(|counter| counter.0).wait()?;
    println!("replica 2 reads {count}");

    // At least as new as the write that replica 1 has answered.
    let index = replicas[0].status().applied;
    let read = replicas[2].read_at_least(index, |counter| counter.0);
    println!("replica 3 reads {}", read.wait()?);

    // The state of this replica, perhaps an old one.
    let stale = replicas[2].read_stale(|counter| counter.0).wait()?;
    println!(
        "replica 3 had {} at index {}, and heard from its group {:?} ago",
        stale.value, stale.applied, stale.out_of_contact
    );
    println!("all replicas read the write");
    Ok(())
}
