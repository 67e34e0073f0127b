//! Leadership transfers away from a stalled state machine.

use std::sync::atomic::AtomicBool;

use littleraft_core::{Change, Role};

use super::cluster::{Cluster, ELECTION, FOREVER, TICK, id};
use super::*;
use crate::event::Event;

/// Returns the duration of the stall and the successor, for each transfer that was started.
fn transfers(cluster: &Cluster) -> Vec<(Duration, ReplicaId)> {
    let events = cluster.nodes.iter().flat_map(|node| &node.events);
    let transfer = |event: &Event| match *event {
        Event::ApplyStalled {
            duration,
            successor,
            ..
        } => Some((duration, successor)),
        _ => None,
    };
    events.filter_map(transfer).collect()
}

/// Makes these nodes hang in a single command.
fn hang(cluster: &mut Cluster, nodes: &[usize]) {
    for &node in nodes {
        cluster.nodes[node].set_cost(FOREVER);
    }
    drop(cluster.nodes[nodes[0]].propose(""));
}

#[test]
fn hung_leader_transfers_to_the_voter_that_applies() {
    let (mut cluster, leader, follower) = Cluster::start();
    let healthy = 3 - leader - follower;
    hang(&mut cluster, &[leader, follower]);
    cluster.pass(10 * ELECTION);
    assert_eq!(cluster.leader(), healthy);
    assert!(matches!(transfers(&cluster)[..], [(_, to)] if to == id(healthy)));
}

#[test]
fn hung_leader_does_not_transfer_to_a_learner() {
    let (mut cluster, leader, follower) = Cluster::start();
    let learner = id(3 - leader - follower);
    cluster
        .change(leader, Change::SetRole(learner, Role::Learner))
        .unwrap();
    cluster.pass(ELECTION);
    hang(&mut cluster, &[leader, follower]);
    cluster.pass(20 * ELECTION);
    assert_eq!(transfers(&cluster), []);
}

#[test]
fn priority_returns_leadership_only_after_the_stall() {
    let (mut cluster, leader, _) = Cluster::start();
    cluster
        .change(leader, Change::SetPriority(id(leader), 1))
        .unwrap();
    cluster.pass(ELECTION);
    let term = cluster.nodes[leader].engine.raft().term();
    hang(&mut cluster, &[leader]);
    cluster.pass(30 * ELECTION);
    assert_eq!(cluster.nodes[leader].engine.raft().term(), term + 1);
    cluster.set_cost(Duration::ZERO);
    cluster.pass(2 * ELECTION);
    assert_eq!(cluster.leader(), leader);
}

#[test]
fn failed_transfer_is_retried_once_per_ten_election_timeouts() {
    let (mut cluster, leader, _) = Cluster::start();
    cluster.drop_messages(|message| message.body == Body::TimeoutNow);
    hang(&mut cluster, &[leader]);
    cluster.pass(35 * ELECTION);
    let transfers = transfers(&cluster);
    assert_eq!(transfers.len(), 3);
    for pair in transfers.windows(2) {
        assert!(pair[1].0 - pair[0].0 >= 10 * ELECTION, "{pair:?}");
    }
}

/// The followers apply the fast command in a separate batch, so their applied index stays ahead of
/// the leader's throughout the test.
#[test]
fn command_that_is_slow_everywhere_causes_no_transfer() {
    let (mut cluster, leader, _) = Cluster::start();
    let slow = cluster.nodes[leader].engine.raft().last().index + 2;
    for (at, node) in cluster.nodes.iter_mut().enumerate() {
        node.cost = Box::new(move |index| match (index == slow, at == leader) {
            (true, true) => 30 * ELECTION,
            (true, false) => 20 * ELECTION,
            (false, true) => TICK,
            (false, false) => APPLY_SLICE,
        });
    }
    drop([(); 2].map(|()| cluster.nodes[leader].propose("")));
    cluster.pass(35 * ELECTION);
    assert_eq!(cluster.nodes[leader].applier.applied().index, slow);
    assert_eq!(transfers(&cluster), []);
}

#[test]
fn encoding_a_snapshot_is_a_stall_only_after_a_minute() {
    let (mut cluster, leader, _) = Cluster::start();
    let is_encoding = std::sync::Arc::new(AtomicBool::new(true));
    cluster.nodes[leader].engine.watch_encoding(is_encoding);
    hang(&mut cluster, &[leader]);
    cluster.pass(30 * ELECTION);
    assert_eq!(transfers(&cluster), []);
    // The encoding never ends.
    cluster.pass(150 * ELECTION);
    assert_ne!(cluster.leader(), leader);
}
