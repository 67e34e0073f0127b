//! Linearizable reads, and reads at an index.

use super::cluster::{Cluster, TICK, id};
use super::journal::Journal;
use super::*;

/// A replica must not serve a read as soon as it has the read index. It must wait until its state
/// machine has applied the entries up to that index.
#[test]
fn p39_read_waits_until_local_replica_has_applied() {
    let (mut cluster, leader, slow) = Cluster::start();
    cluster.nodes[slow].set_cost(50 * TICK);
    for count in 1..=30 {
        assert_eq!(cluster.propose(leader, "x"), Ok(count));
    }
    assert!(cluster.nodes[slow].applier.machine().commands.len() < 30);
    assert_eq!(cluster.read(slow).unwrap().commands.len(), 30);
}

/// The replica receives heartbeats and the read index, but never the entries up to that index.
#[test]
fn p40_read_times_out_if_entries_never_arrive() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.drop_messages(move |message| {
        message.to.replica == id(follower)
            && matches!(&message.body, Body::AppendEntries(append) if !append.entries.is_empty())
    });
    assert_eq!(cluster.propose(leader, "x"), Ok(1));
    let index = cluster.nodes[leader].raft().committed();
    assert_eq!(
        cluster.read(follower).err(),
        Some(Unavailable::NotReached(index).into())
    );
    cluster.heal();
    assert_eq!(cluster.read(follower).unwrap().commands, ["x"]);
}

#[test]
fn read_at_least_does_not_wait_for_heartbeat() {
    let (mut cluster, leader, follower) = Cluster::start();
    for count in 1..=10 {
        assert_eq!(cluster.propose(leader, "x"), Ok(count));
        let index = cluster.nodes[leader].applier.applied().index;
        let (answer, pending) = Responder::new();
        let read_fn = |journal: &Journal, _| journal.commands.len();
        let task = Box::new(crate::read::ClosureRead { read_fn, answer });
        cluster.nodes[follower]
            .inbox
            .push(EngineInput::ReadAtLeast(index, task));
        cluster.pass(10 * TICK);
        assert!(pending.is_ready(), "read {count} is still waiting");
        assert_eq!(pending.wait(), Ok(count));
    }
}
