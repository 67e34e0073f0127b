//! Timeouts, exactly-once retries, the three kinds of read, and waiting for a change.
mod common;

use std::error::Error;
use std::time::Duration;

use common::Counter;
use littleraft::Replica;
use littleraft::error::{ProposeError, ReadError};
use littleraft::request::ProposeOptions;

fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let members = [1, 2, 3].map(|id| (id, format!("127.0.0.1:716{id}")));
    let start = |id: u64| {
        Replica::builder(id)
            .members(members.clone())
            .data_dir(dir.path().join(id.to_string()))
            .start(Counter::default)
    };
    let replicas = [start(1)?, start(2)?, start(3)?];
    pipeline(&replicas[0])?;
    retry(&replicas)?;
    read(&replicas)?;

    let total = replicas[0].propose(1).wait()?;
    let proposal = replicas[0].propose(1);
    follow(&replicas[1], total + 1)?;
    proposal.wait()?;
    Ok(())
}

fn pipeline(replica: &Replica<Counter>) -> Result<(), ProposeError> {
    let proposals = [1, 2, 3].map(|add| replica.propose(add));
    for proposal in proposals {
        println!("total: {}", proposal.wait()?);
    }
    Ok(())
}

/// Proposes the same command on two replicas, as a caller would after an unknown outcome.
fn retry(replicas: &[Replica<Counter>]) -> Result<(), ProposeError> {
    let mut session = replicas[0].register_session().wait()?;
    let request_id = session.next_request_id();
    let options = ProposeOptions::new().request_id(request_id);
    let first = replicas[0].propose_with(10, options).wait()?;
    let retried = replicas[1].propose_with(10, options).wait()?;
    assert_eq!(first.response, retried.response);
    session.acknowledge(request_id);
    Ok(())
}

fn read(replicas: &[Replica<Counter>]) -> Result<(), Box<dyn Error>> {
    let options = ProposeOptions::new().timeout(Duration::from_secs(30));
    let committed = replicas[0].propose_with(100, options).wait()?;

    let total = replicas[1].read(|counter| counter.0).wait()?;
    assert_eq!(total, committed.response);

    let read = replicas[2].read_at_least(committed.index, |counter| counter.0);
    assert_eq!(read.wait()?, committed.response);

    let stale = replicas[2].read_stale(|counter| counter.0).wait()?;
    println!("total at index {}: {}", stale.applied, stale.value);
    Ok(())
}

/// Prints the total whenever it changes, until it reaches `target`.
fn follow(replica: &Replica<Counter>, target: u64) -> Result<(), ReadError> {
    let mut seen = replica.read(|counter| counter.0).wait()?;
    while seen < target {
        let changed = replica.read_when(move |counter| (counter.0 > seen).then_some(counter.0));
        seen = changed.wait()?;
        println!("total: {seen}");
    }
    Ok(())
}
