//! Leadership transfers, and the status that shows whether a replica can be stopped.

use std::time::Duration;

use littleraft_core::message::Body;
use littleraft_core::{Change, Member};

use super::fixture::{Cluster, ELECTION_TIMEOUT, id, voter};
use crate::error::{TransferError, Unavailable};

#[test]
fn follower_forwards_a_transfer_to_its_leader() {
    let (mut cluster, first, follower) = Cluster::start();
    let third = 3 - first - follower;
    let term = cluster.nodes[first].status().term;
    assert_eq!(cluster.transfer(follower, Some(first)), Ok(id(first)));
    cluster.advance(ELECTION_TIMEOUT);
    assert_eq!(cluster.nodes[first].status().term, term);
    assert_eq!(cluster.transfer(follower, Some(third)), Ok(id(third)));
    assert_eq!(cluster.transfer(follower, Some(follower)), Ok(id(follower)));
    cluster.advance(ELECTION_TIMEOUT);
    let successor = cluster.transfer(third, None).unwrap();
    assert_eq!(successor, id(cluster.leader()));
    assert_ne!(successor, id(follower));
}

#[test]
fn transfer_on_a_follower_fails_without_a_reachable_leader() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.isolate(follower);
    assert_eq!(cluster.transfer(follower, None), Err(TransferError::TimedOut));
    assert_eq!(cluster.transfer(follower, None), Err(Unavailable::NoLeader.into()));
    assert_eq!(cluster.leader(), leader);
}

/// Returns `others_form_majority` of some nodes, after all pings have been repeated.
fn majorities<const N: usize>(cluster: &mut Cluster, nodes: [usize; N]) -> [bool; N] {
    cluster.advance(Duration::from_secs(3));
    nodes.map(|node| cluster.nodes[node].status().others_form_majority)
}

#[test]
fn others_form_no_majority_while_a_member_is_down() {
    let (mut cluster, leader, down) = Cluster::start();
    let third = 3 - leader - down;
    assert_eq!(majorities(&mut cluster, [0, 1, 2]), [true; 3]);
    cluster.nodes[down].tasks.crash();
    assert_eq!(majorities(&mut cluster, [leader, third]), [false; 2]);
    cluster.restart(down);
    assert_eq!(majorities(&mut cluster, [0, 1, 2]), [true; 3]);
}

#[test]
fn others_form_no_majority_while_a_member_lags() {
    let (mut cluster, leader, lagging) = Cluster::start();
    let nodes = [leader, 3 - leader - lagging, lagging];
    cluster.drop_messages(move |message| {
        message.to.replica == id(lagging)
            && matches!(&message.body, Body::AppendEntries(append) if !append.entries.is_empty())
    });
    cluster.propose(leader, "x").unwrap();
    assert_eq!(majorities(&mut cluster, nodes), [false, false, true]);
    cluster.heal();
    assert_eq!(majorities(&mut cluster, nodes), [true; 3]);
}

#[test]
fn learner_does_not_count_toward_the_majority_of_others() {
    let (mut cluster, leader, _) = <Cluster>::start_with(1, |_| {});
    assert_eq!(majorities(&mut cluster, [leader]), [false]);
    let new = cluster.add_node();
    let learner = Member { role: Some(littleraft_core::Role::Learner), ..voter(new) };
    cluster.change(leader, Change::Add(learner)).unwrap();
    assert_eq!(majorities(&mut cluster, [leader, new]), [false, true]);
}
