//! The tests of the lab on linearizable reads. Each write adds one to the counter.

#[allow(dead_code, reason = "the example's own tests use the rest")]
mod simulation;

use littleraft_core::message::Body;

use self::simulation::Pending;
use crate::{Counter, IDS, Request};

type Simulation = simulation::Simulation<Counter>;

/// Returns a cluster in which all replicas have applied one write, its leader and its followers.
fn cluster_with_one_write() -> (Simulation, [u64; 3]) {
    let mut simulation = Simulation::new(1);
    let ids = simulation.elect();
    simulation.write(ids[0], "increment");
    simulation.run_until("the first write", |simulation| {
        simulation.replicas.values().all(|replica| replica.state_machine.0 == 1).then_some(())
    });
    (simulation, ids)
}

/// Waits for the response to a read that started after `writes` writes had completed.
fn expect_total(simulation: &mut Simulation, read: Pending, writes: u64) {
    match simulation.try_run_until(|_| read.try_recv().ok()) {
        Some(Ok(total)) => {
            let total = String::from_utf8_lossy(&total);
            assert!(
                total == writes.to_string(),
                "VIOLATION of Linearizability: a read returned {total} after {writes} writes"
            );
        }
        Some(Err(rejection)) => panic!("MISMATCH: a read was rejected with {rejection:?}"),
        None => panic!("MISMATCH: a read got no response, although the network works"),
    }
}

#[test]
fn every_replica_serves_concurrent_reads_without_the_log() {
    let (mut simulation, [leader, ..]) = cluster_with_one_write();
    let last = simulation.replicas[&leader].raft.last();
    let reads = [IDS, IDS].concat().into_iter().map(|id| simulation.request(id, Request::Read));
    for read in reads.collect::<Vec<_>>() {
        expect_total(&mut simulation, read, 1);
    }
    let is_unchanged = simulation.replicas[&leader].raft.last() == last;
    assert!(is_unchanged, "MISMATCH: a read appended an entry to the log");
}

#[test]
fn deposed_leader_returns_no_stale_value() {
    let (mut simulation, [old, ..]) = cluster_with_one_write();
    // The leader's host is suspended, and the other replicas continue without it.
    let suspended = simulation.replicas.remove(&old).unwrap();
    let [new, ..] = simulation.elect();
    simulation.write(new, "increment");

    // The host resumes, and a read arrives before any message from the new leader.
    simulation.replicas.insert(old, suspended);
    let read = simulation.request(old, Request::Read);
    expect_total(&mut simulation, read, 2);
}

#[test]
fn lagging_follower_returns_no_stale_value() {
    let (mut simulation, [leader, lagging, _]) = cluster_with_one_write();
    // The follower receives no entries, but all other messages.
    simulation.lose(move |message| {
        message.to.replica.0 == lagging && matches!(message.body, Body::AppendEntries(_))
    });
    simulation.write(leader, "increment");

    let read = simulation.request(lagging, Request::Read);
    // This is enough time for the read index to arrive.
    (0..10).for_each(|_| simulation.tick());
    simulation.heal();
    expect_total(&mut simulation, read, 2);
}
