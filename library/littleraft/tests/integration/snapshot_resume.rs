//! Interrupted snapshot transfers over TCP resume without resending the received part.

use littleraft::status::State;

use crate::common::durable::{Counter, Disk};
use crate::common::hosts::find_leader;
use crate::common::straggler::{
    ProxiedCluster, STATE_BYTES, STRAGGLER, assert_caught_up, start_compacted_pair,
};
use crate::common::{Journal, stop, until, wait};

#[test]
fn snapshot_transfer_resumes_after_receiver_restart() {
    let cluster = ProxiedCluster::new();
    let pair = start_compacted_pair(&cluster);
    let straggler = cluster.start(STRAGGLER, Journal::default());
    let bytes_before_cut = cluster.interrupt_transfer(&pair);
    stop([straggler]);
    let straggler = cluster.start(STRAGGLER, Journal::default());
    cluster.proxy.heal();
    assert_caught_up(&straggler, &pair[0]);
    cluster.assert_little_was_resent(bytes_before_cut);
}

#[test]
fn snapshot_transfer_resumes_under_new_leader() {
    let cluster = ProxiedCluster::new();
    let pair = start_compacted_pair(&cluster);
    let straggler = cluster.start(STRAGGLER, Journal::default());
    let bytes_before_cut = cluster.interrupt_transfer(&pair);
    let index = find_leader(&pair);
    let old_leader = &pair[index];
    let new_leader = &pair[1 - index];
    until("the other replica is the leader", || {
        // This fails if an earlier attempt has already moved the leadership.
        let _ = wait(old_leader.transfer_leadership(Some(new_leader.id())));
        new_leader.status().state == State::Leader
    });
    cluster.proxy.heal();
    assert_caught_up(&straggler, &pair[0]);
    cluster.assert_little_was_resent(bytes_before_cut);
}

#[test]
fn streamed_snapshot_transfer_resumes() {
    let cluster = ProxiedCluster::new();
    let disks: [Disk; 3] = Default::default();
    let machine = |id: u64| Counter {
        padding: STATE_BYTES as usize,
        ..Counter::open(&disks[id as usize - 1])
    };
    let start = |id: u64| cluster.start(id, machine(id));
    let pair = cluster.start_pair(machine);
    // The replica checks a durable state machine's position every 1,000 entries, to determine how
    // far the log can be compacted.
    let mut total = 0;
    for _ in 0..2_500 {
        total += 1;
        assert_eq!(wait(pair[0].propose("+1".into())), Ok(total));
    }
    let straggler = start(STRAGGLER);
    let bytes_before_cut = cluster.interrupt_transfer(&pair);
    stop([straggler]);
    let straggler = start(STRAGGLER);
    cluster.proxy.heal();
    let counts = wait(straggler.read(|counter| (counter.count, counter.applied_here)));
    let (count, applied) = counts.expect("read should succeed");
    assert_eq!(count, total);
    assert!(applied < total, "the replica should have caught up from a snapshot");
    cluster.assert_little_was_resent(bytes_before_cut);
}
