//! A replica that collects commands while its previous batch is in flight.

use std::io;

use littleraft_core::message::Body;

use super::fixture::{Cluster, Node, REQUEST_TIMEOUT, TICK, id};
use crate::replica::options::ProposeOptions;
use crate::runtime::host::TaskKind;

/// Returns a cluster whose leader has just appended a command, but cannot sync it.
fn start_collecting() -> (Cluster, usize, usize) {
    let (mut cluster, leader, follower) = Cluster::start();
    let node = &mut cluster.nodes[leader];
    node.tasks.hold(TaskKind::Log);
    assert_eq!(append(node, "first"), 1);
    (cluster, leader, follower)
}

/// Proposes a command, and returns the number of entries that are appended without delay.
fn append(node: &mut Node, command: &str) -> u64 {
    let last = node.status().last_index;
    drop(node.propose(command));
    node.run();
    node.status().last_index - last
}

#[test]
fn only_a_large_command_wakes_a_collecting_leader() {
    let (mut cluster, leader, _) = start_collecting();
    let node = &mut cluster.nodes[leader];
    assert_eq!(append(node, "starts the collection"), 0);
    assert_eq!(append(node, "small"), 0);
    assert_eq!(node.tasks.host.observed().steps, 0);
    assert_eq!(append(node, &"x".repeat(8 << 10)), 3);
}

/// The followers do not reply, and the report of the sync waits for the second command.
#[test]
fn batch_ends_relative_to_its_sync_and_not_to_the_report() {
    let (mut cluster, leader, _) = Cluster::start();
    let node = &mut cluster.nodes[leader];
    assert_eq!(append(node, "first"), 1);
    node.advance(2 * TICK);
    assert_eq!(append(node, "second"), 1);
}

#[test]
fn end_of_a_batch_wakes_the_leader() {
    let (mut cluster, leader, _) = start_collecting();
    let node = &mut cluster.nodes[leader];
    let last = node.status().last_index;
    assert_eq!(append(node, "second"), 0);
    node.advance(5 * TICK);
    assert_eq!(node.status().last_index, last + 1);
    node.advance(5 * TICK);
    assert_eq!(append(node, "third"), 1);
}

#[test]
fn commands_wake_a_replica_that_was_repaired_while_collecting() {
    let (mut cluster, old, _) = start_collecting();
    cluster.nodes[old].replica.report_corruption(|_| Err(io::ErrorKind::InvalidData.into()));
    cluster.until(|cluster| cluster.nodes[old].replica.is_repairing());
    cluster.nodes[old].tasks.release(TaskKind::Log);
    cluster.advance(REQUEST_TIMEOUT);
    let node = &mut cluster.nodes[old];
    append(node, "second");
    assert!(matches!(node.take_sent()[..], [Body::Forward(_)]));
}

#[test]
fn transfer_does_not_overtake_collected_commands() {
    let (mut cluster, leader, follower) = start_collecting();
    let node = &mut cluster.nodes[leader];
    let options = ProposeOptions::new().in_term(node.status().term);
    let second = node.replica.propose_with("second".into(), options);
    let transfer = node.replica.transfer_leadership(Some(id(follower)));
    node.run();
    node.tasks.release(TaskKind::Log);
    assert_eq!(cluster.wait(second).unwrap().response, 2);
    assert_eq!(cluster.wait(transfer), Ok(id(follower)));
}

#[test]
fn stop_does_not_overtake_collected_commands() {
    let (mut cluster, leader, follower) = start_collecting();
    let node = &mut cluster.nodes[leader];
    drop(node.propose("second"));
    let stop = node.replica.stop();
    node.run();
    node.tasks.release(TaskKind::Log);
    assert_eq!(cluster.wait(stop), Ok(()));
    assert_eq!(cluster.propose(follower, "third"), Ok(3));
}

#[test]
fn read_does_not_end_a_batch() {
    let (mut cluster, leader, _) = start_collecting();
    let node = &mut cluster.nodes[leader];
    let _read = node.replica.read(|_| ());
    assert_eq!(append(node, "second"), 0);
}

/// The second caller starts late, and both propose again after each response.
#[test]
fn callers_share_their_commits() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    let node = &mut cluster.nodes[node];
    let mut pending = Vec::new();
    let mut answered = Vec::new();
    for _ in 0..5 {
        node.tasks.hold(TaskKind::Log);
        while pending.len() < 2 {
            pending.push(node.propose("x"));
            node.run();
        }
        node.advance(TICK);
        node.tasks.release(TaskKind::Log);
        node.run();
        answered.push(pending.extract_if(.., |pending| pending.is_ready()).count());
    }
    assert_eq!(answered, [1, 2, 2, 2, 2]);
}

#[test]
fn follower_forwards_a_batch_in_one_message() {
    let (mut cluster, _, follower) = Cluster::start();
    let node = &mut cluster.nodes[follower];
    let large = "x".repeat(200 << 10);
    let _pending = ["a", "b", &large, &large, "c"].map(|command| node.propose(command));
    node.run();
    let counts = node.take_sent().into_iter().filter_map(|body| match body {
        Body::Forward(forwards) => Some(forwards.len()),
        _ => None,
    });
    assert_eq!(counts.collect::<Vec<_>>(), [3, 2]);
}
