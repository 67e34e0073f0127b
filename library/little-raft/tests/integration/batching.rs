//! Tests for proposals that wait for the leader's next batch.

use crate::common::{TestCluster, outcome};
use little_raft::raw::Bytes;

#[test]
fn large_command_does_not_overtake_waiting_commands() {
    let cluster = TestCluster::stable(3);
    let leader = cluster.at(cluster.leader());
    let commands = [Bytes::from("small"), Bytes::from(vec![b'x'; 8 << 10])];
    let commands = commands.into_iter().cycle().take(400);
    let pending = Vec::from_iter(commands.map(|command| leader.propose(command)));
    for (position, pending) in (1..).zip(pending) {
        assert_eq!(outcome(pending), Ok(position));
    }
}
