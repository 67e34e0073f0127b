//! The entries that a replica retains for a restart and for lagging followers.

use littleraft_core::Message;
use littleraft_core::message::Body;

use super::fixture::{Cluster, Operation, SECOND, Settings, Store, TICK, id};
use crate::raw::DurableStateMachine;
use crate::runtime::host::TaskKind;
use crate::status::Event;

fn base(cluster: &Cluster, node: usize) -> u64 {
    cluster.nodes[node].tasks.host.observed().base
}

/// If the newer snapshot is corrupt, the replica falls back to the older one and the log.
#[test]
fn log_is_retained_from_the_older_snapshot() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    let mut older = 0;
    for _ in 0..3 {
        let newer = cluster.write_and_snapshot(node);
        assert_eq!(base(&cluster, node), older);
        older = newer;
    }
}

/// Otherwise, the follower would need a snapshot.
#[test]
fn log_is_retained_for_a_catching_up_follower() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.nodes[follower].tasks.hold(TaskKind::Log);
    let older = cluster.write_and_snapshot(leader);
    cluster.write_and_snapshot(leader);
    assert_eq!(base(&cluster, leader), 0);
    cluster.nodes[follower].tasks.release(TaskKind::Log);
    cluster.advance(10 * TICK);
    assert_eq!(base(&cluster, leader), older);
}

/// Returns a leader and its follower, which needs a snapshot and runs no task of the `held` kind.
fn start_transfer(held: TaskKind, adjust: fn(&mut Settings)) -> (Cluster, usize, usize) {
    let (mut cluster, leader, follower) = <Cluster>::start_with(3, adjust);
    cluster.restart_after_compaction(follower);
    for node in [leader, follower] {
        cluster.nodes[node].tasks.hold(held);
    }
    cluster.until(|cluster| transfers(cluster, leader) == 1);
    (cluster, leader, follower)
}

fn has_entries(message: &Message) -> bool {
    matches!(&message.body, Body::AppendEntries(append) if !append.entries.is_empty())
}

fn transfers(cluster: &Cluster, leader: usize) -> usize {
    cluster.nodes[leader].count_events(|event| matches!(event, Event::SendingSnapshot { .. }))
}

/// Lets the log be compacted, unless a follower needs it. Returns the compactable index.
fn write_two_snapshots(cluster: &mut Cluster, leader: usize) -> u64 {
    let older = cluster.write_and_snapshot(leader);
    cluster.write_and_snapshot(leader);
    cluster.advance(TICK);
    older
}

/// Returns the number of snapshots that the follower has needed.
fn catch_up(cluster: &mut Cluster, follower: usize, held: TaskKind) -> usize {
    cluster.heal();
    cluster.nodes.iter_mut().for_each(|node| node.tasks.release(held));
    cluster.read(follower).unwrap().snapshots_restored
}

#[test]
fn slow_export_or_staging_needs_one_transfer() {
    for held in [TaskKind::ReadSnapshot, TaskKind::ReceiveSnapshot] {
        let (mut cluster, leader, follower) = start_transfer(held, |_| {});
        cluster.advance(70 * SECOND);
        let compactable = write_two_snapshots(&mut cluster, leader);
        assert_eq!(catch_up(&mut cluster, follower, held), 1);
        assert_eq!(transfers(&cluster, leader), 1);
        cluster.advance(10 * TICK);
        assert_eq!(base(&cluster, leader), compactable);
    }
}

#[test]
fn silence_does_not_restart_a_transfer() {
    let (mut cluster, leader, follower) = start_transfer(TaskKind::ReceiveSnapshot, |_| {});
    cluster.isolate(follower);
    cluster.advance(SECOND);
    write_two_snapshots(&mut cluster, leader);
    assert_eq!(catch_up(&mut cluster, follower, TaskKind::ReceiveSnapshot), 1);
    assert_eq!(transfers(&cluster, leader), 1);
}

#[test]
fn silence_after_a_transfer_needs_no_second_one() {
    let held = TaskKind::ReceiveSnapshot;
    let (mut cluster, leader, follower) = start_transfer(held, |_| {});
    cluster.propose(leader, "x").unwrap();
    cluster.drop_messages(has_entries);
    cluster.nodes[follower].tasks.release(held);
    cluster.advance(SECOND / 4);
    assert_eq!(cluster.nodes[follower].inspect(|journal| journal.snapshots_restored), 1);
    cluster.isolate(follower);
    cluster.advance(SECOND);
    write_two_snapshots(&mut cluster, leader);
    assert_eq!(catch_up(&mut cluster, follower, held), 1);
}

#[test]
fn log_is_retained_for_a_minute_if_a_catch_up_falls_silent() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.nodes[follower].tasks.hold(TaskKind::Log);
    cluster.propose(leader, "x").unwrap();
    cluster
        .drop_messages(move |message| message.to.replica == id(follower) && has_entries(message));
    let compactable = write_two_snapshots(&mut cluster, leader);
    cluster.nodes[follower].tasks.release(TaskKind::Log);
    cluster.advance(10 * TICK);
    cluster.isolate(follower);
    cluster.advance(59 * SECOND);
    assert!(base(&cluster, leader) < compactable);
    cluster.advance(2 * SECOND);
    assert_eq!(base(&cluster, leader), compactable);
}

#[test]
fn transfer_that_exceeds_the_limit_is_logged_and_is_no_snapshot_error() {
    let held = TaskKind::ReadSnapshot;
    let (mut cluster, leader, _) =
        start_transfer(held, |settings| settings.config.catch_up_bytes = 1);
    for _ in 0..3 {
        write_two_snapshots(&mut cluster, leader);
    }
    assert_eq!(cluster.nodes[leader].count_warnings("`Config::catch_up_bytes`"), 1);
    assert_eq!(cluster.nodes[leader].status().snapshot_error, None);
    assert_eq!(transfers(&cluster, leader), 1, "the first export should end before the next one");
}

#[test]
fn restart_replays_slow_commands_for_seconds() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    cluster.set_command_cost(SECOND / 10);
    for _ in 0..140 {
        cluster.propose(node, "x").unwrap();
    }
    let replayed = cluster.nodes[node].events.iter().rev().find_map(|event| match event {
        Event::SnapshotTaken { position } => Some(140 - position.index),
        _ => None,
    });
    assert!(replayed.is_some_and(|commands| commands <= 50), "{replayed:?}");
}

#[test]
fn slow_snapshots_are_taken_less_often() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    cluster.set_command_cost(SECOND / 10);
    cluster.nodes[node].tasks.host.set_cost(Operation::Snapshot, 3 * SECOND);
    for _ in 0..200 {
        cluster.propose(node, "x").unwrap();
    }
    let taken =
        cluster.nodes[node].count_events(|event| matches!(event, Event::SnapshotTaken { .. }));
    assert_eq!(taken, 2, "one should follow after 5 s of commands, and one after 12 s more");
}

#[test]
fn store_with_slow_commands_is_synced_within_seconds() {
    let (mut cluster, node, _) = Cluster::<Store>::start_with(1, |_| {});
    cluster.nodes[node].inspect(|store| store.synced.replace(Some(Default::default())));
    cluster.set_command_cost(SECOND / 10);
    for _ in 0..140 {
        cluster.propose(node, "x").unwrap();
    }
    let durable =
        cluster.nodes[node].inspect(|store| store.last_persisted().unwrap_or_default().0.index);
    assert!((80..130).contains(&durable), "{durable}");
}
