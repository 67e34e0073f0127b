//! Two replicas and a witness: when one replica stops, the other counts on.
mod common;

use std::{env, error, fs};

use common::Counter;
use little_raft::error::StartError;
use little_raft::{Replica, Witness};

fn counter(id: u64, members: [(u64, String); 3]) -> Result<Replica<Counter>, StartError> {
    let dir = env::temp_dir().join(format!("witness-{id}"));
    let replica = Replica::builder(id).members(members).witnesses([3]);
    replica.data_dir(dir).start(Counter::default())
}

fn witness(members: [(u64, String); 3]) -> Result<Witness, StartError> {
    let dir = env::temp_dir().join("witness-3");
    let replica = Replica::builder(3).members(members).witnesses([3]);
    replica.data_dir(dir).start_witness()
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let members = [1, 2, 3].map(|id: u64| (id, format!("127.0.0.1:712{id}")));
    for id in 1..=3 {
        let _ = fs::remove_dir_all(env::temp_dir().join(format!("witness-{id}")));
    }
    let (first, second) = (counter(1, members.clone())?, counter(2, members.clone())?);
    let witness = witness(members)?;
    println!("replica 1 counted to {}", first.propose("+1").wait()?);
    // A leader hands over before it stops.
    first.stop().wait()?;
    let mut watch = witness.watch_status();
    while watch.next().wait()?.leader != Some(second.id()) {}
    println!("replica 2 counted to {}", second.propose("+1").wait()?);
    Ok(())
}
