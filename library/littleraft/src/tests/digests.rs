//! Digest comparison. With `stop_on_divergence`, a replica must stop if its state diverges.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::fixture::{Cluster, ELECTION_TIMEOUT, FOREVER, Operation, SECOND};
use crate::error::FatalCause;
use crate::runtime::host::TaskKind;
use crate::status::Event;
use crate::{Context, StateMachine};

/// The interval between two comparisons.
const INTERVAL: Duration = Duration::from_millis(50);

/// A state machine that sums its commands. The sum is in a cell, so that a test can corrupt it.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum(Cell<u64>);

impl StateMachine for Sum {
    type Command = u8;
    type Response = u64;

    fn apply(&mut self, amount: u8, _: &Context) -> u64 {
        *self.0.get_mut() += u64::from(amount);
        self.0.get()
    }

    fn digest(&self) -> Option<u64> {
        Operation::Command.perform();
        Some(self.0.get())
    }
}

fn start(
    count: usize,
    interval: impl Into<Option<Duration>> + Copy,
) -> (Cluster<Sum>, usize, usize) {
    Cluster::start_with(count, |settings| {
        settings.config.digest_interval = interval.into();
        settings.config.stop_on_divergence = true;
    })
}

fn flip_a_bit(cluster: &mut Cluster<Sum>, node: usize) {
    cluster.nodes[node].inspect(|Sum(sum)| sum.set(sum.get() ^ (1 << 40)));
}

/// Triggers a comparison, and returns whether each node has found a new matching digest. Digests
/// are compared only after a command has been applied.
fn compare(cluster: &mut Cluster<Sum>) -> Vec<bool> {
    let leader = cluster.leader();
    // A comparison may be applied together with the command, so the index is read first.
    let index = cluster.nodes[leader].status().applied + 1;
    cluster.propose(leader, 0).unwrap();
    cluster.advance(5 * INTERVAL);
    cluster.nodes.iter().map(|node| node.status().last_matching_digest > Some(index)).collect()
}

fn assert_has_diverged(cluster: &Cluster<Sum>, node: usize) {
    let reason = cluster.nodes[node].status().stopped.expect("node should stop");
    assert!(matches!(reason.fatal_cause(), Some(FatalCause::Diverged { .. })), "{reason}");
    assert!(reason.to_string().contains("diverged from the majority"));
}

#[test]
fn flipped_bit_stops_follower() {
    let (mut cluster, leader, follower) = start(3, INTERVAL);
    assert_eq!(cluster.propose(leader, 5), Ok(5));
    assert_eq!(compare(&mut cluster), [true; 3]);
    flip_a_bit(&mut cluster, follower);
    let is_intact = [0, 1, 2].map(|node| node != follower);
    assert_eq!(compare(&mut cluster), is_intact);
    assert_has_diverged(&cluster, follower);
    assert_eq!(cluster.propose(3 - leader - follower, 4), Ok(9));
    assert_eq!(compare(&mut cluster), is_intact);
}

/// A new leader compares digests immediately, because members may have been restored from different
/// backups while there was no leader.
#[test]
fn new_leader_compares_digests_immediately() {
    let (mut cluster, leader, corrupt) = start(3, FOREVER);
    assert_eq!(cluster.propose(leader, 5), Ok(5));
    cluster.advance(5 * SECOND);
    flip_a_bit(&mut cluster, corrupt);
    cluster.advance(5 * ELECTION_TIMEOUT);
    assert_eq!(cluster.nodes[corrupt].status().stopped, None);
    cluster.transfer(leader, Some(3 - leader - corrupt)).unwrap();
    cluster.advance(2 * ELECTION_TIMEOUT);
    assert_has_diverged(&cluster, corrupt);
}

#[test]
fn follower_stops_if_there_is_no_majority() {
    let (mut cluster, leader, follower) = start(2, INTERVAL);
    assert_eq!(compare(&mut cluster), [true; 2]);
    flip_a_bit(&mut cluster, leader);
    assert_eq!(compare(&mut cluster), [false; 2]);
    assert_has_diverged(&cluster, follower);
    assert_eq!(cluster.nodes[leader].status().stopped, None);
}

#[test]
fn unconfirmed_state_is_compared_a_bounded_number_of_times() {
    let (mut cluster, leader, _) = start(3, INTERVAL);
    cluster.advance(5 * ELECTION_TIMEOUT);
    for follower in (0..3).filter(|node| *node != leader) {
        cluster.nodes[follower].tasks.hold(TaskKind::Apply);
    }
    cluster.propose(leader, 1).unwrap();
    let last = cluster.nodes[leader].status().last_index;
    cluster.advance(100 * INTERVAL);
    // Each comparison consists of the request and the leader's report.
    assert_eq!(cluster.nodes[leader].status().last_index, last + 3 * 2);
}

#[test]
fn idle_cluster_writes_nothing() {
    let (mut cluster, ..) = start(3, INTERVAL);
    assert_eq!(compare(&mut cluster), [true; 3]);
    let entries_and_appends = |cluster: &Cluster<Sum>| {
        cluster
            .nodes
            .iter()
            .map(|node| {
                (
                    node.status().last_index,
                    node.count_events(|event| matches!(event, Event::Synced { .. })),
                )
            })
            .collect::<Vec<_>>()
    };
    cluster.advance(5 * ELECTION_TIMEOUT);
    let before = entries_and_appends(&cluster);
    cluster.advance(200 * INTERVAL);
    assert_eq!(entries_and_appends(&cluster), before);
}

#[test]
fn no_interval_disables_all_comparisons() {
    let (mut cluster, leader, follower) = start(3, None);
    cluster.transfer(leader, Some(follower)).unwrap();
    cluster.advance(5 * ELECTION_TIMEOUT);
    let matching = cluster.nodes[leader].status().last_matching_digest;
    assert_eq!(matching, None);
}

/// The member's state may have changed while it was down, even if no command was committed.
#[test]
fn returning_member_triggers_a_digest_comparison() {
    let (mut cluster, leader, follower) = start(3, FOREVER);
    cluster.nodes[follower].tasks.crash();
    cluster.advance(5 * ELECTION_TIMEOUT);
    let last = cluster.nodes[leader].status().last_index;
    cluster.restart(follower);
    cluster.advance(SECOND);
    assert!(cluster.nodes[follower].status().last_matching_digest > Some(last));
}

#[test]
fn delay_doubles_from_a_quarter_second_to_the_interval() {
    let (mut cluster, leader, _) = start(3, 20 * SECOND);
    let mut delays = Vec::new();
    for _ in 0..8 {
        cluster.advance(60 * SECOND);
        cluster.propose(leader, 1).unwrap();
        let index = Some(cluster.nodes[leader].status().applied);
        let is_compared = |_: &u32| {
            cluster.advance(SECOND / 2);
            cluster.nodes[leader].status().last_matching_digest > index
        };
        delays.push((1..).find(is_compared).unwrap() / 2);
    }
    assert!(delays.is_sorted() && delays[0] <= 1 && delays[7] == 20, "{delays:?}");
}

#[test]
fn expensive_digest_is_computed_rarely() {
    let (mut cluster, leader, _) = start(3, INTERVAL);
    cluster.set_command_cost(Duration::from_millis(50));
    let mut compared = BTreeSet::new();
    for _ in 0..30 {
        cluster.propose(leader, 1).unwrap();
        cluster.advance(SECOND);
        compared.extend(cluster.nodes[leader].status().last_matching_digest);
    }
    // One comparison takes 0.5% of ten seconds.
    assert!((3..=4).contains(&compared.len()), "{compared:?}");
}
