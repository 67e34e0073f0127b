//! Linearizable reads, and reads at an index.

use littleraft_core::Index;
use littleraft_core::message::Body;

use super::fixture::{Cluster, Node, SECOND, TICK, heartbeat, id, outcome};
use crate::error::Unavailable;

/// A replica must not serve a read as soon as it has the read index. It must wait until its state
/// machine has applied the entries up to that index.
#[test]
fn read_waits_until_local_replica_has_applied() {
    let (mut cluster, leader, slow) = Cluster::start();
    cluster.nodes[slow].set_command_cost(50 * TICK);
    for count in 1..=30 {
        assert_eq!(cluster.propose(leader, "x"), Ok(count));
    }
    assert!(cluster.nodes[slow].status().applied < 30);
    assert_eq!(cluster.read(slow).unwrap().commands.len(), 30);
}

/// The replica receives heartbeats and the read index, but never the entries up to that index.
#[test]
fn read_times_out_if_entries_never_arrive() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.drop_messages(move |message| {
        message.to.replica == id(follower)
            && matches!(&message.body, Body::AppendEntries(append) if !append.entries.is_empty())
    });
    assert_eq!(cluster.propose(leader, "x"), Ok(1));
    let index = cluster.nodes[leader].status().committed;
    assert_eq!(cluster.read(follower).err(), Some(Unavailable::NotReached(index).into()));
    cluster.heal();
    assert_eq!(cluster.read(follower).unwrap().commands, ["x"]);
}

#[test]
fn read_at_least_does_not_wait_for_heartbeat() {
    let (mut cluster, leader, follower) = Cluster::start();
    for count in 1..=10 {
        assert_eq!(cluster.propose(leader, "x"), Ok(count));
        let index = cluster.nodes[leader].status().applied;
        let pending =
            cluster.nodes[follower].replica.read_at_least(index, |journal| journal.commands.len());
        cluster.advance(10 * TICK);
        assert!(pending.is_ready(), "read {count} is still waiting");
        assert_eq!(pending.wait(), Ok(count));
    }
}

/// On a slow link, confirming a read can take arbitrarily long.
#[test]
fn read_is_served_after_a_slow_read_index() {
    let mut node = <Node>::scripted(60 * SECOND);
    let pending = node.replica.read(|_| ());
    node.deliver(heartbeat());
    let round = node.take_sent().into_iter().find_map(|body| match body {
        Body::ReadIndex(round) => Some(round),
        _ => None,
    });
    node.advance(4 * SECOND);
    assert!(!pending.is_ready());
    node.receive(Body::ReadIndexReply { round: round.unwrap(), index: Index::ZERO });
    assert_eq!(outcome(pending), Ok(()));
}

#[test]
fn stale_read_does_not_wake_the_raft_loop() {
    let mut node = <Node>::scripted(60 * SECOND);
    node.inspect(|_| ());
    assert_eq!(node.tasks.host.observed().steps, 0);
}
