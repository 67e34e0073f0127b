//! The entries that a replica retains after a snapshot.

use super::fixture::{Cluster, TICK};
use crate::runtime::host::TaskKind;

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
