//! Starts two replicas and a witness, and replaces one replica while the cluster is running.
mod common;

use std::error::Error;

use common::Counter;
use littleraft::Replica;
use littleraft::config::Config;
use littleraft::membership::{MemberChange, ReplicaId};

fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let data_dir = |id: u64| dir.path().join(id.to_string());
    let members = [1, 2, 3].map(|id| (id, format!("127.0.0.1:711{id}")));
    let mut config = Config::default();
    config.witnesses = vec![ReplicaId(3)];

    let start = |id| {
        Replica::builder(id)
            .members(members.clone())
            .config(config.clone())
            .data_dir(data_dir(id))
            .start(Counter::default)
    };
    let first = start(1)?;
    let second = start(2)?;
    let _witness = Replica::builder(3)
        .members(members.clone())
        .config(config)
        .data_dir(data_dir(3))
        .start_witness()?;
    first.propose(1).wait()?;

    let change = MemberChange::new().replace(1, 4, "127.0.0.1:7114");
    second.change_members(change.no_wait_for_promotion()).wait()?;

    let fourth = Replica::builder(4)
        .join(["127.0.0.1:7112", "127.0.0.1:7113"])
        .address("127.0.0.1:7114")
        .data_dir(data_dir(4))
        .start(Counter::default)?;

    // Replica 1 is removed, and stops, once replica 4 has caught up.
    first.status_when(|status| status.stopped.is_some()).wait()?;
    println!("total on replica 4: {}", fourth.propose(1).wait()?);
    Ok(())
}
