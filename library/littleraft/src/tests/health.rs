//! Leadership transfers away from slow leaders, and the timeout by which a leader is judged.

use std::time::Duration;

use littleraft_core::message::Body;
use littleraft_core::{Change, ReplicaId, Role, State};

use super::fixture::{Cluster, ELECTION_TIMEOUT, FOREVER, Operation, SECOND, id};
use crate::status::Event;
use crate::status::event::detail::Detail;

const LATENCY: Duration = Duration::from_millis(150);

/// Returns a cluster whose members have measured each other, its leader and one follower.
fn start() -> (Cluster, usize, usize) {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.advance(12 * SECOND);
    (cluster, leader, follower)
}

/// Returns the successor of each transfer that a slow leader has started.
fn transfers(cluster: &Cluster) -> Vec<ReplicaId> {
    let events = cluster.nodes.iter().flat_map(|node| &node.events);
    let successor = |event: &Event| match event.detail() {
        Some(Detail::SlowLeader { successor, .. }) => Some(*successor),
        _ => None,
    };
    events.filter_map(successor).collect()
}

/// Makes these nodes hang in a single command.
fn hang(cluster: &mut Cluster, nodes: &[usize]) {
    for &node in nodes {
        cluster.nodes[node].set_command_cost(FOREVER);
    }
    drop(cluster.nodes[nodes[0]].propose(""));
}

/// Delays the messages from and to one node, and no others.
fn add_latency(cluster: &mut Cluster, node: usize) {
    cluster.delay = Box::new(move |message| {
        LATENCY * u32::from([message.from.replica, message.to.replica].contains(&id(node)))
    });
}

fn hang_in_snapshot(cluster: &Cluster, node: usize) {
    cluster.nodes[node].tasks.host.set_cost(Operation::Snapshot, FOREVER);
    drop(cluster.nodes[node].replica.take_snapshot());
}

fn prefer(cluster: &mut Cluster, node: usize) {
    cluster.change(node, Change::SetPriority(id(node), 1)).unwrap();
}

#[test]
fn distant_leader_is_replaced_once() {
    let (mut cluster, leader, _) = start();
    add_latency(&mut cluster, leader);
    cluster.advance(3 * SECOND);
    assert_eq!(transfers(&cluster), []);
    let successor = cluster.await_successor(leader);
    cluster.advance(40 * SECOND);
    assert_eq!(transfers(&cluster), [id(successor)]);
    let mut log = cluster.nodes[leader].events.iter().map(Event::to_string);
    assert!(log.any(|line| line.contains("round trip to a majority 302.0ms")));
    assert!(log.any(|line| line.ends_with("which is faster")));
}

#[test]
fn priority_takes_precedence_over_distance() {
    let (mut cluster, _, follower) = start();
    add_latency(&mut cluster, follower);
    cluster.advance(12 * SECOND);
    prefer(&mut cluster, follower);
    cluster.advance(20 * SECOND);
    assert_eq!((cluster.leader(), transfers(&cluster)), (follower, vec![]));
}

#[test]
fn priority_returns_leadership_only_after_the_stall() {
    let (mut cluster, leader, _) = start();
    prefer(&mut cluster, leader);
    let term = cluster.nodes[leader].status().term;
    hang(&mut cluster, &[leader]);
    cluster.advance(50 * SECOND);
    assert_eq!(cluster.nodes[leader].status().term, term + 1);
    cluster.set_command_cost(Duration::ZERO);
    cluster.until(|cluster| cluster.nodes[leader].status().state == State::Leader);
}

#[test]
fn slowness_that_follows_the_leader_backs_off() {
    let (mut cluster, ..) = start();
    for _ in 0..200 {
        if let Some(leader) = cluster.find_leader() {
            add_latency(&mut cluster, leader);
        }
        cluster.advance(SECOND);
    }
    let count = transfers(&cluster).len();
    assert!((3..=8).contains(&count), "{count}");
}

#[test]
fn priority_returns_leadership_only_after_ten_healthy_seconds() {
    let (mut cluster, leader, _) = start();
    prefer(&mut cluster, leader);
    cluster.isolate(leader);
    cluster.advance(2 * SECOND);
    cluster.heal();
    cluster.advance(7 * SECOND);
    assert_eq!(cluster.await_successor(cluster.leader()), leader);
}

#[test]
fn membership_change_postpones_a_transfer() {
    let (mut cluster, leader, follower) = start();
    add_latency(&mut cluster, leader);
    cluster.change(leader, Change::SetMetadata(id(follower), "x".into())).unwrap();
    cluster.advance(9 * SECOND);
    assert_eq!(transfers(&cluster), []);
}

#[test]
fn leader_change_postpones_a_transfer() {
    let (mut cluster, leader, follower) = Cluster::start();
    add_latency(&mut cluster, follower);
    cluster.advance(12 * SECOND);
    cluster.transfer(leader, Some(follower)).unwrap();
    cluster.advance(9 * SECOND);
    assert_eq!(transfers(&cluster), []);
    cluster.await_successor(follower);
}

#[test]
fn large_entries_cause_no_transfer() {
    let (mut cluster, leader, follower) = start();
    add_latency(&mut cluster, leader);
    for _ in 0..50 {
        drop(cluster.nodes[leader].propose("x".repeat(64 << 10)));
        cluster.advance(SECOND / 5);
    }
    assert_eq!(transfers(&cluster), []);
    assert!(cluster.nodes[follower].status().election_timeout >= 8 * LATENCY);
}

#[test]
fn equally_erratic_links_cause_no_transfer() {
    let (mut cluster, ..) = start();
    let mut random = fastrand::Rng::with_seed(1);
    cluster.delay = Box::new(move |_| LATENCY * u32::from(random.u8(..7) == 0));
    cluster.advance(60 * SECOND);
    assert_eq!(transfers(&cluster), []);
}

#[test]
fn hung_leader_transfers_to_the_voter_that_applies() {
    let (mut cluster, leader, follower) = start();
    let healthy = 3 - leader - follower;
    hang(&mut cluster, &[leader, follower]);
    assert_eq!(cluster.await_successor(leader), healthy);
    assert_eq!(transfers(&cluster), [id(healthy)]);
}

#[test]
fn hung_leader_does_not_transfer_to_a_learner() {
    let (mut cluster, leader, follower) = start();
    let learner = id(3 - leader - follower);
    cluster.change(leader, Change::SetRole(learner, Role::Learner)).unwrap();
    hang(&mut cluster, &[leader, follower]);
    cluster.advance(15 * SECOND);
    assert_eq!(transfers(&cluster), []);
}

#[test]
fn failed_transfer_is_retried_with_backoff() {
    let (mut cluster, leader, _) = start();
    cluster.drop_messages(|message| message.body == Body::TimeoutNow);
    hang(&mut cluster, &[leader]);
    cluster.advance(60 * SECOND);
    assert_eq!(transfers(&cluster).len(), 3);
}

#[test]
fn command_that_is_slow_everywhere_causes_no_transfer() {
    let (mut cluster, leader, _) = start();
    cluster.set_command_cost(8 * SECOND);
    cluster.nodes[leader].set_command_cost(12 * SECOND);
    drop(cluster.nodes[leader].propose(""));
    cluster.advance(25 * SECOND);
    assert_eq!(transfers(&cluster), []);
}

#[test]
fn encoding_a_snapshot_is_a_stall_only_after_a_minute() {
    let (mut cluster, leader, _) = start();
    hang_in_snapshot(&cluster, leader);
    hang(&mut cluster, &[leader]);
    cluster.advance(55 * SECOND);
    assert_eq!(transfers(&cluster), []);
    cluster.await_successor(leader);
}

#[test]
fn voter_that_encodes_a_snapshot_is_no_successor() {
    let (mut cluster, leader, follower) = start();
    hang_in_snapshot(&cluster, follower);
    hang(&mut cluster, &[leader, follower, 3 - leader - follower]);
    cluster.advance(10 * SECOND);
    assert_eq!(transfers(&cluster), []);
}

#[test]
fn distant_leader_does_not_raise_the_timeout_of_a_possible_successor() {
    let (mut cluster, leader, follower) = start();
    let full = 3 - leader - follower;
    cluster.nodes[full].disk.set_full(true);
    cluster.until(|cluster| {
        cluster.propose(leader, "x".repeat(1_000)).unwrap();
        cluster.nodes[full].count_events(|event| matches!(event.detail(), Some(Detail::DiskFull)))
            > 0
    });
    add_latency(&mut cluster, leader);
    cluster.advance(3 * SECOND);
    assert!(cluster.nodes[full].status().election_timeout >= 8 * LATENCY);
    assert_eq!(cluster.nodes[follower].status().election_timeout, ELECTION_TIMEOUT);
}

#[test]
fn timeout_rises_visibly_and_recovers_quickly() {
    let (mut cluster, _, follower) = start();
    cluster.delay = Box::new(|_| LATENCY);
    cluster.advance(10 * SECOND);
    let events = cluster.nodes[follower].events.iter();
    assert_eq!(
        events.filter(|event| matches!(event.detail(), Some(Detail::TimeoutDoubled(_)))).count(),
        1
    );
    cluster.delay = Box::new(|_| Duration::ZERO);
    cluster.advance(5 * SECOND);
    assert_eq!(cluster.nodes[follower].status().election_timeout, ELECTION_TIMEOUT);
}
