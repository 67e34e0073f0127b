//! Two of three replicas are lost for good: the third goes on alone, and forgets nothing that it knew.
mod common;

use std::path::Path;
use std::{env, error, fs};

use common::Counter;
use little_raft::Replica;
use little_raft::error::{RecoverError, StartError};
use little_raft::recovery::{Recovery, inspect_group, recover_group};

fn start(dir: &Path, id: u64) -> Result<Replica<Counter>, StartError> {
    let members = [1, 2, 3].map(|id: u64| (id, format!("127.0.0.1:718{id}")));
    let dir = dir.join(id.to_string());
    let replica = Replica::builder(id).members(members).data_dir(dir);
    replica.start(Counter::default())
}

/// Makes the stopped replica in `dir` the only member of a new cluster.
fn recover(dir: &Path) -> Result<(), RecoverError> {
    let survivor = inspect_group(dir)?;
    println!("its log ends at {}", survivor.last);
    let recovered = recover_group(dir, &Recovery::accept_data_loss())?;
    println!("its new cluster is {:016x}", recovered.cluster);
    Ok(())
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let dir = env::temp_dir().join("recovery");
    let _ = fs::remove_dir_all(&dir);
    let replicas = [start(&dir, 1)?, start(&dir, 2)?, start(&dir, 3)?];
    println!("replica 2 counted to {}", replicas[1].propose("+1").wait()?);
    for replica in replicas {
        replica.stop().wait()?;
    }
    fs::remove_dir_all(dir.join("1"))?;
    fs::remove_dir_all(dir.join("3"))?;

    recover(&dir.join("2"))?;
    let second = start(&dir, 2)?;
    println!("replica 2 counted to {}", second.propose("+1").wait()?);
    Ok(())
}
