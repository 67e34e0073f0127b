//! Snapshot triggers, catching up from a snapshot, and log retention.

use littleraft_core::Change;
use littleraft_core::message::MessageClass;

use super::cluster::{Cluster, TICK, voter};
use super::*;
use crate::event::Event;

fn snapshots_taken(cluster: &Cluster, node: usize) -> usize {
    cluster.nodes[node].applier.machine().snapshots_taken.get()
}

#[test]
fn snapshot_is_taken_on_request() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    for count in 1..=3 {
        assert_eq!(cluster.propose(node, "x"), Ok(count));
        let index = cluster.nodes[node].applier.applied().index;
        let (answer, concurrent) = Responder::new();
        cluster.nodes[node]
            .works
            .push_back(ApplyWork::Snapshot(answer));
        assert_eq!(cluster.take_snapshot(node), Ok(index));
        assert_eq!(cluster.wait(concurrent), Ok(index));
        assert_eq!(cluster.take_snapshot(node), Ok(index));
        assert_eq!(snapshots_taken(&cluster, node), count);
    }
}

/// The first snapshot is due after 20 kB of commands, and each later snapshot once the log has
/// grown by the size of the previous one. The state starts at 95 kB, and includes every command.
#[test]
fn snapshot_threshold_grows_with_state_size() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |it| {
        it.machine.commands = vec!["x".repeat(95_000)];
        it.applier.snapshot_bytes = (20_000, 1_000_000);
    });
    let triggers = Vec::from_iter((1..=40).filter(|_| {
        let before = snapshots_taken(&cluster, node);
        cluster.propose(node, "x".repeat(10_000)).unwrap();
        snapshots_taken(&cluster, node) > before
    }));
    assert_eq!(triggers, [2, 2 + 12, 2 + 12 + 24]);
}

#[test]
fn full_restart_preserves_state() {
    let (mut cluster, leader, _) = <Cluster>::start_with(3, |it| it.applier.snapshot_entries = 30);
    let commands = Vec::from_iter((1..=100).map(|count| count.to_string()));
    for (count, command) in (1..).zip(&commands) {
        assert_eq!(cluster.propose(leader, command), Ok(count));
    }
    (0..3).for_each(|node| cluster.restart(node).unwrap());
    for node in 0..3 {
        assert_eq!(cluster.read(node).unwrap().commands, commands);
    }
}

#[test]
fn lagging_replica_catches_up_from_snapshot() {
    let (mut cluster, leader, lagging) =
        <Cluster>::start_with(3, |it| it.applier.snapshot_entries = 50);
    cluster.nodes[lagging].stop();
    for count in 1..=400 {
        assert_eq!(cluster.propose(leader, format!("{count:200}")), Ok(count));
    }
    assert!(cluster.nodes[leader].has_compacted(50));
    cluster.restart(lagging).unwrap();
    let journal = cluster.read(lagging).unwrap();
    assert_eq!(journal.commands, cluster.read(leader).unwrap().commands);
    assert_eq!(journal.snapshots_restored, 1);
    assert_eq!(cluster.propose(lagging, "after"), Ok(401));
}

/// The follower responds to heartbeats, but cannot write to its log.
#[test]
fn log_retained_for_lagging_follower_is_bounded() {
    for (max_held_bytes, is_compacted) in [(1_000, true), (1_000_000, false)] {
        let (mut cluster, leader, lagging) = <Cluster>::start_with(3, |it| {
            it.applier.snapshot_bytes = (500, 500);
            it.engine.max_held_bytes = max_held_bytes;
        });
        cluster.nodes[lagging].is_log_blocked = true;
        let needed = cluster.nodes[lagging].raft().last().index + 1;
        for count in 1..=50 {
            assert_eq!(cluster.propose(leader, "x".repeat(100)), Ok(count));
        }
        assert_eq!(cluster.nodes[leader].has_compacted(needed), is_compacted);
    }
}

/// The leader must retain the log while it sends a snapshot. Otherwise, the log would be compacted
/// past each snapshot before the transfer completes, and the follower would never catch up.
#[test]
fn follower_needs_only_one_snapshot_under_write_load() {
    const STATE_BYTES: u64 = 200_000;
    let (mut cluster, leader, lagging) = <Cluster>::start_with(3, |it| {
        it.applier.snapshot_entries = 20;
        it.engine.max_held_bytes = STATE_BYTES / 4;
        it.engine.snapshot_rate = Some(STATE_BYTES / 4);
    });
    cluster.nodes[lagging].stop();
    for _ in 0..STATE_BYTES / 1_000 {
        cluster.propose(leader, "x".repeat(1_000)).unwrap();
    }
    cluster.restart(lagging).unwrap();
    // Write almost as fast as the snapshot is transferred.
    let before = snapshots_taken(&cluster, leader);
    cluster.until(|cluster| {
        cluster.propose(leader, "y".repeat(1_000)).unwrap();
        cluster.pass(20 * TICK);
        let mut events = cluster.nodes[leader].events.iter();
        events.any(|event| matches!(event, Event::SnapshotSent(_)))
    });
    assert!(snapshots_taken(&cluster, leader) > before + 4);
    let journal = cluster.read(lagging).unwrap();
    assert!(journal.commands == cluster.read(leader).unwrap().commands);
    assert_eq!(journal.snapshots_restored, 1);
}

#[test]
fn new_member_holds_commands_until_it_has_caught_up() {
    let (mut cluster, leader, _) = <Cluster>::start_with(3, |it| it.applier.snapshot_entries = 5);
    cluster.until(|cluster| {
        cluster.propose(leader, "x").unwrap();
        cluster.nodes[leader].has_compacted(1)
    });
    let new = cluster.add_node();
    cluster.drop_messages(|message| message.class() == MessageClass::Snapshot);
    drop(cluster.nodes[leader].change(Change::Add(voter(new))));
    cluster.until(|cluster| cluster.nodes[new].raft().leader().is_some());
    let first = cluster.nodes[new].propose("first");
    cluster.pass(10 * TICK);
    cluster.take_snapshot(leader).unwrap();
    let count = cluster.read(leader).unwrap().commands.len();
    cluster.heal();
    assert_eq!(cluster.wait(first), Ok(count + 1));
}

#[test]
fn replicas_take_snapshots_at_different_indices() {
    for (entries, bytes) in [(100, usize::MAX), (u64::MAX, 5_000)] {
        let (mut cluster, leader, _) = <Cluster>::start_with(3, |settings| {
            settings.applier.snapshot_entries = entries;
            settings.applier.snapshot_bytes = (bytes, bytes);
        });
        for _ in 0..230 {
            cluster.propose(leader, "x").unwrap();
        }
        let events = cluster.nodes.iter().flat_map(|node| &node.events);
        let mut indices = Vec::from_iter(events.filter_map(|event| match event {
            Event::SnapshotTaken(position) => Some(position.index),
            _ => None,
        }));
        indices.sort();
        assert_eq!(indices.len(), 6);
        assert!(indices.is_sorted_by(|a, b| a + 3 < *b), "{indices:?}");
    }
}
