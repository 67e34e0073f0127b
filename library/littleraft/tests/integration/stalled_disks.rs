//! The order of writes, acknowledgments and queries while disks are stalled.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use littleraft::transport::MemoryCluster;
use littleraft_test_support::FaultyDisk;
use parking_lot::Mutex;

use crate::common::hosts::{await_status, commands};
use crate::common::{
    Journal, Journals, assert_proposal_times_out, prepared, test_builder, until, wait,
};

/// Returns a cluster of three and the gates of its disks, starting with the leader's.
fn gated_cluster() -> (Journals<MemoryCluster>, Vec<Arc<Mutex<()>>>) {
    let gates = RefCell::new(Vec::new());
    let cluster = Journals::on_threads_with(3, |builder| {
        let disk = FaultyDisk::in_memory();
        gates.borrow_mut().push(disk.gate_appends());
        builder.disk(disk)
    });
    for replica in cluster.running() {
        assert!(commands(replica).is_empty());
    }
    let mut gates = gates.into_inner();
    gates.swap(0, cluster.leader() as usize - 1);
    (cluster, gates)
}

#[test]
fn follower_acknowledges_only_after_writing() {
    let (cluster, gates) = gated_cluster();
    let leader = cluster.at(cluster.leader());
    let stalls = (gates[1].lock(), gates[2].lock());
    let write = leader.propose("write".into());
    assert_proposal_times_out(leader);
    assert!(!write.is_ready(), "only the leader has the entry on disk");
    drop(stalls);
    assert_eq!(wait(write), Ok(1));
}

#[test]
fn leader_query_sees_acknowledged_writes() {
    let (cluster, gates) = gated_cluster();
    let follower = cluster.at(cluster.follower());
    // The followers form a majority, but the leader applies only entries that it has written.
    let stall = gates[0].lock();
    assert_eq!(wait(follower.propose("write".into())), Ok(1));
    let answer = follower.query_leader("count");
    // The leader confirms the query no later than this read.
    assert_eq!(commands(follower), ["write"]);
    drop(stall);
    assert_eq!(wait(answer), Ok("1".into()));
}

#[test]
fn slow_batches_are_applied_in_order() {
    let journal = Journal {
        // This exceeds the time after which the apply thread interrupts a batch.
        slow: Duration::from_millis(120),
        should_block: Arc::new(true.into()),
        ..Journal::default()
    };
    let should_block = journal.should_block.clone();
    let is_blocked = journal.is_blocked.clone();
    let disk = FaultyDisk::in_memory();
    let gate = disk.gate_appends();
    let replica = test_builder(1)
        .members([(1, "")])
        .disk(disk.clone())
        .cluster(MemoryCluster::new().link(1))
        .start(prepared(journal))
        .expect("replica should start");
    let mut writes = vec![replica.propose("stuck".into())];
    until("the state machine blocks", || is_blocked.load(Ordering::SeqCst));

    // Queue several batches. Commands that arrive during a stall are committed together.
    for _ in 0..2 {
        let last =
            await_status(&replica, |status| status.committed == status.last_index).last_index;
        let stall = gate.lock();
        writes.extend(["first", "slow", "last"].map(|command| replica.propose(command.into())));
        await_status(&replica, |status| status.last_index > last);
        drop(stall);
        await_status(&replica, |status| status.committed >= last + 3);
    }
    should_block.store(false, Ordering::SeqCst);
    for (count, write) in (1..).zip(writes) {
        assert_eq!(wait(write), Ok(count));
    }
}
