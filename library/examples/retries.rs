//! A command is applied once: when leaders die, and with a session also when the replica dies that was asked.
mod common;

use std::time::Duration;
use std::{env, error, fs};

use common::Counter;
use little_raft::error::ProposeError;
use little_raft::{ProposeOptions, Replica};

/// Waits for a second at most.
fn count_within_a_second(replica: &Replica<Counter>) -> Result<u64, ProposeError> {
    let options = ProposeOptions::new().within(Duration::from_secs(1));
    let counted = replica.propose_with("+1", options).wait()?;
    Ok(counted.response)
}

/// Counts only if the leader of `term` still leads when the command reaches it.
fn count_in_term(replica: &Replica<Counter>, term: u64) -> Result<u64, ProposeError> {
    let options = ProposeOptions::new().in_term(term);
    let counted = replica.propose_with("+1", options).wait()?;
    Ok(counted.response)
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let members = [1, 2, 3].map(|id: u64| (id, format!("127.0.0.1:716{id}")));
    let start = |id: u64| {
        let dir = env::temp_dir().join(format!("retries-{id}"));
        let _ = fs::remove_dir_all(&dir);
        let replica = Replica::builder(id).members(members.clone());
        replica.data_dir(dir).start(Counter::default())
    };
    let replicas = [start(1)?, start(2)?, start(3)?];

    // Each command is applied once, also if leaders die meanwhile.
    let counted = replicas.each_ref().map(|replica| replica.propose("+1"));
    for counted in counted {
        println!("counted to {}", counted.wait()?);
    }

    // With a session of its own, a program can try a command again on another replica, or after its own restart.
    let mut session = replicas[0].register_session().wait()?;
    let once = session.once();
    let twice = [&replicas[0], &replicas[1]].map(|replica| {
        let options = ProposeOptions::new().once(once);
        replica.propose_with("+1", options)
    });
    for counted in twice {
        let count = counted.wait()?.response;
        println!("both attempts are answered with {count}");
    }
    session.settle(once);

    let count = count_within_a_second(&replicas[0])?;
    println!("counted to {count}");
    let term = replicas[0].status().term;
    if let Err(error) = count_in_term(&replicas[0], term - 1) {
        println!("refused: {error}");
    }
    let together = replicas[2].propose_together(["+1", "+1"], ProposeOptions::new());
    let counts = together.wait()?.response;
    println!("two commands were answered with {counts:?}");
    Ok(())
}
