//! Snapshot triggers, catching up from a snapshot, and log retention.

use littleraft_core::Change;
use littleraft_core::message::MessageClass;

use super::fixture::{Cluster, Operation, SECOND, Store, TICK, id, voter};
use crate::runtime::host::TaskKind;
use crate::status::Event;

fn snapshots_taken(cluster: &Cluster, node: usize) -> usize {
    cluster.nodes[node].count_events(|event| matches!(event, Event::SnapshotTaken { .. }))
}

#[test]
fn only_the_first_long_pause_for_a_snapshot_is_logged() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    for (pause, warnings) in [(SECOND / 5, 0), (SECOND / 2, 1), (SECOND / 2, 1)] {
        cluster.nodes[node].tasks.host.set_cost(Operation::Snapshot, pause);
        cluster.write_and_snapshot(node);
        assert_eq!(cluster.nodes[node].count_warnings("clone_for_snapshot"), warnings);
    }
    assert_eq!(cluster.nodes[node].count_warnings("500 ms"), 1);
}

#[test]
fn long_pause_for_an_export_is_logged() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    cluster.nodes[node].tasks.host.set_cost(Operation::Snapshot, SECOND / 2);
    let export = cluster.nodes[node].replica.export_snapshot();
    cluster.until(|_| export.is_ready());
    assert_eq!(cluster.nodes[node].count_warnings("clone_for_snapshot"), 1);
}

#[test]
fn snapshot_is_taken_on_request() {
    let (mut cluster, node, _) = <Cluster>::start_with(1, |_| {});
    for count in 1..=3 {
        assert_eq!(cluster.propose(node, "x"), Ok(count));
        let index = cluster.nodes[node].status().applied;
        let concurrent = cluster.nodes[node].replica.take_snapshot();
        assert_eq!(cluster.take_snapshot(node), Ok(index));
        assert_eq!(cluster.wait(concurrent), Ok(index));
        assert_eq!(cluster.take_snapshot(node), Ok(index));
        assert_eq!(snapshots_taken(&cluster, node), count);
    }
}

/// Returns a sole member with a snapshot of 115 kB, which exceeds the minimum threshold.
fn with_large_snapshot() -> Cluster {
    let (mut cluster, node, _) =
        <Cluster>::start_with(1, |settings| settings.config.snapshot_bytes = 20_000..=1_000_000);
    assert_eq!(triggers(&mut cluster, 2), [2]);
    cluster.propose(node, "x".repeat(95_000)).unwrap();
    cluster
}

/// Proposes commands of 10 kB, and returns the numbers of those that trigger a snapshot.
fn triggers(cluster: &mut Cluster, count: usize) -> Vec<usize> {
    let mut numbers = Vec::new();
    for number in 1..=count {
        let before = snapshots_taken(cluster, 0);
        cluster.propose(0, "x".repeat(10_000)).unwrap();
        if snapshots_taken(cluster, 0) > before {
            numbers.push(number);
        }
    }
    numbers
}

/// A snapshot is due once the log has grown by the size of the previous one.
#[test]
fn snapshot_threshold_grows_with_state_size() {
    assert_eq!(triggers(&mut with_large_snapshot(), 38), [12, 12 + 24]);
}

#[test]
fn snapshot_threshold_survives_a_restart() {
    let mut cluster = with_large_snapshot();
    cluster.restart(0);
    assert_eq!(triggers(&mut cluster, 14), [12]);
}

#[test]
fn full_restart_preserves_state() {
    let (mut cluster, leader, _) =
        <Cluster>::start_with(3, |settings| settings.config.snapshot_entries = Some(30));
    let commands: Vec<_> = (1..=100).map(|count| count.to_string()).collect();
    for (count, command) in (1..).zip(&commands) {
        assert_eq!(cluster.propose(leader, command), Ok(count));
    }
    for node in 0..3 {
        cluster.restart(node);
    }
    for node in 0..3 {
        assert_eq!(cluster.read(node).unwrap().commands, commands);
    }
}

#[test]
fn lagging_replica_catches_up_from_snapshot() {
    let (mut cluster, leader, lagging) =
        <Cluster>::start_with(3, |settings| settings.config.snapshot_entries = Some(50));
    cluster.nodes[lagging].tasks.crash();
    for count in 1..=400 {
        assert_eq!(cluster.propose(leader, format!("{count:200}")), Ok(count));
    }
    assert!(cluster.nodes[leader].has_compacted(50));
    cluster.restart(lagging);
    let journal = cluster.read(lagging).unwrap();
    assert_eq!(journal.commands, cluster.read(leader).unwrap().commands);
    assert_eq!(journal.snapshots_restored, 1);
    assert_eq!(cluster.propose(lagging, "after"), Ok(401));
}

/// The follower responds to heartbeats, but cannot write to its log.
#[test]
fn log_retained_for_lagging_follower_is_bounded() {
    for (catch_up_bytes, is_compacted) in [(1_000, true), (1_000_000, false)] {
        let (mut cluster, leader, lagging) = <Cluster>::start_with(3, |settings| {
            settings.config.snapshot_bytes = 500..=500;
            settings.config.catch_up_bytes = catch_up_bytes;
        });
        cluster.nodes[lagging].tasks.hold(TaskKind::Log);
        let needed = cluster.nodes[lagging].status().last_index + 1;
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
    let (mut cluster, leader, lagging) = <Cluster>::start_with(3, |settings| {
        settings.config.snapshot_entries = Some(20);
        settings.config.catch_up_bytes = STATE_BYTES / 4;
        settings.config.snapshot_rate = Some(STATE_BYTES / 4);
    });
    cluster.nodes[lagging].tasks.crash();
    for _ in 0..STATE_BYTES / 1_000 {
        cluster.propose(leader, "x".repeat(1_000)).unwrap();
    }
    cluster.restart(lagging);
    // Write almost as fast as the snapshot is transferred.
    let before = snapshots_taken(&cluster, leader);
    cluster.until(|cluster| {
        cluster.propose(leader, "y".repeat(1_000)).unwrap();
        cluster.advance(20 * TICK);
        let mut events = cluster.nodes[leader].events.iter();
        events.any(|event| matches!(event, Event::SnapshotSent { .. }))
    });
    assert!(snapshots_taken(&cluster, leader) > before + 4);
    let journal = cluster.read(lagging).unwrap();
    assert!(journal.commands == cluster.read(leader).unwrap().commands);
    assert_eq!(journal.snapshots_restored, 1);
}

#[test]
fn new_member_holds_commands_until_it_has_caught_up() {
    let (mut cluster, leader, _) =
        <Cluster>::start_with(3, |settings| settings.config.snapshot_entries = Some(5));
    cluster.until(|cluster| {
        cluster.propose(leader, "x").unwrap();
        cluster.nodes[leader].has_compacted(1)
    });
    let new = cluster.add_node();
    cluster.drop_messages(|message| message.class() == MessageClass::Snapshot);
    drop(cluster.nodes[leader].change(Change::Add(voter(new))));
    cluster.until(|cluster| cluster.nodes[new].status().leader.is_some());
    let first = cluster.nodes[new].propose("first");
    cluster.advance(10 * TICK);
    cluster.take_snapshot(leader).unwrap();
    let count = cluster.read(leader).unwrap().commands.len();
    cluster.heal();
    assert_eq!(cluster.wait(first), Ok(count + 1));
}

#[test]
fn replicas_take_snapshots_at_different_indices() {
    for (entries, bytes) in [(100, usize::MAX), (u64::MAX, 5_000)] {
        let (mut cluster, leader, _) = <Cluster>::start_with(3, |settings| {
            settings.config.snapshot_entries = Some(entries);
            settings.config.snapshot_bytes = bytes..=bytes;
        });
        for _ in 0..230 {
            cluster.propose(leader, "x").unwrap();
        }
        let events = cluster.nodes.iter().flat_map(|node| &node.events);
        let mut indices: Vec<_> = events
            .filter_map(|event| match event {
                Event::SnapshotTaken { position } => Some(position.index),
                _ => None,
            })
            .collect();
        indices.sort();
        assert_eq!(indices.len(), 6);
        assert!(indices.is_sorted_by(|a, b| a + 3 < *b), "{indices:?}");
    }
}

#[test]
fn status_reports_a_snapshot_that_cannot_be_sent() {
    let (mut cluster, leader, _) =
        Cluster::<Store>::start_with(1, |settings| settings.config.retained_entries = Some(1));
    cluster.until(|cluster| {
        cluster.propose(leader, "x").unwrap();
        cluster.nodes[leader].has_compacted(1)
    });
    cluster.nodes[leader].inspect(|store| store.fails_snapshots.set(true));
    let new = cluster.add_node();
    let change = cluster.nodes[leader].change(Change::Add(voter(new)));
    cluster.until(|cluster| cluster.nodes[leader].status().snapshot_error.is_some());
    cluster.nodes[leader].inspect(|store| store.fails_snapshots.set(false));
    cluster.wait(change).unwrap();
    assert_eq!(cluster.nodes[leader].status().snapshot_error, None);
}

/// The removal closes the first transfer's channel while that transfer is backing off.
#[test]
fn transfer_ends_if_its_follower_is_removed_and_added_again() {
    let (mut cluster, leader, follower) = Cluster::start();
    cluster.restart_after_compaction(follower);
    cluster.nodes[follower].disk.set_full(true);
    cluster.until(|cluster| cluster.nodes[follower].count_warnings("receive a snapshot") > 0);
    cluster.isolate(follower);
    let member = cluster.nodes[leader].status().stored_membership().members[follower].clone();
    cluster.change(leader, Change::Remove(id(follower))).unwrap();
    drop(cluster.nodes[leader].change(Change::Add(member)));
    cluster.advance(10 * TICK);
    cluster.heal();
    cluster.advance(5 * SECOND);
    let attempts =
        cluster.nodes[leader].count_events(|event| matches!(event, Event::SendingSnapshot { .. }));
    assert!((3..=4).contains(&attempts), "{attempts}");
}

/// Each task is a thread on a real host.
#[test]
fn idle_replica_has_three_tasks_after_a_transfer() {
    let (mut cluster, _, follower) = Cluster::start();
    cluster.restart_after_compaction(follower);
    assert_eq!(cluster.read(follower).unwrap().snapshots_restored, 1);
    cluster.advance(SECOND);
    for node in &cluster.nodes {
        assert_eq!(node.tasks.kinds(), [TaskKind::Raft, TaskKind::Log, TaskKind::Apply]);
    }
}
