//! Interrupted snapshot transfers over TCP resume without resending the received part.

use littleraft::membership::ReplicaId;
use littleraft::status::State;

use crate::common::durable::{Counter, Disk};
use crate::common::hosts::find_leader;
use crate::common::straggler::{ProxiedCluster, STATE_BYTES, STRAGGLER, assert_caught_up, filled};
use crate::common::{Journal, outcome, stop, until};

#[test]
fn snapshot_transfer_resumes_after_receiver_restart() {
    let cluster = ProxiedCluster::new();
    let pair = filled(&cluster);
    let straggler = cluster.start(STRAGGLER, Journal::default());
    let before_cut = cluster.interrupt_transfer(&pair);
    stop([straggler]);
    let straggler = cluster.start(STRAGGLER, Journal::default());
    cluster.proxy.heal();
    assert_caught_up(&straggler, &pair[0]);
    cluster.assert_little_was_resent(before_cut);
}

#[test]
fn snapshot_transfer_resumes_under_new_leader() {
    let cluster = ProxiedCluster::new();
    let pair = filled(&cluster);
    let straggler = cluster.start(STRAGGLER, Journal::default());
    let before_cut = cluster.interrupt_transfer(&pair);
    let before = find_leader(&pair);
    let next = ReplicaId(2 - before as u64);
    until("the other replica is the leader", || {
        // This fails if an earlier attempt has already moved the leadership.
        let _ = outcome(pair[before].transfer_leadership(Some(next)));
        pair[1 - before].status().state == State::Leader
    });
    cluster.proxy.heal();
    assert_caught_up(&straggler, &pair[0]);
    cluster.assert_little_was_resent(before_cut);
}

#[test]
fn streamed_snapshot_transfer_resumes() {
    let cluster = ProxiedCluster::new();
    let disks = [(); 3].map(|()| Disk::default());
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
        assert_eq!(outcome(pair[0].propose("+1".into())), Ok(total));
    }
    let straggler = start(STRAGGLER);
    let before_cut = cluster.interrupt_transfer(&pair);
    stop([straggler]);
    let straggler = start(STRAGGLER);
    cluster.proxy.heal();
    let counts = outcome(straggler.read(|counter| (counter.count, counter.applied_here)));
    let (count, applied) = counts.expect("read should succeed");
    assert_eq!(count, total);
    assert!(
        applied < total,
        "the replica should have caught up from a snapshot"
    );
    cluster.assert_little_was_resent(before_cut);
}
