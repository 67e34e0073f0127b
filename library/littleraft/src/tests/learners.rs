//! The cost of learners grows linearly.

use littleraft_core::message::Body;
use littleraft_core::{Change, Member, Role};

use super::fixture::{Cluster, SECOND, TICK, id, voter};

/// Returns a cluster of one voter and three learners.
fn start() -> Cluster {
    let (mut cluster, leader, _) = <Cluster>::start_with(1, |_| {});
    for _ in 0..3 {
        let learner = Member { role: Some(Role::Learner), ..voter(cluster.add_node()) };
        cluster.change(leader, Change::Add(learner)).unwrap();
    }
    cluster.advance(3 * SECOND);
    cluster
}

#[test]
fn learners_exchange_no_messages() {
    let mut cluster = start();
    cluster.drop_messages(|message| ![message.from.replica, message.to.replica].contains(&id(0)));
    cluster.propose(1, "x").unwrap();
    cluster.advance(3 * SECOND);
    assert_eq!(cluster.dropped, []);
}

#[test]
fn read_round_skips_learners() {
    let mut cluster = start();
    cluster.drop_messages(|message| matches!(message.body, Body::Heartbeat(_)));
    cluster.read(0).unwrap();
    cluster.advance(TICK);
    assert_eq!(cluster.dropped, []);
}

/// The last learner misses a promotion, and has never pinged the candidates as learners.
#[test]
fn promoted_learner_is_elected_and_serves_the_other_learners() {
    let mut cluster = start();
    cluster.change(0, Change::SetRole(id(1), Role::Voter)).unwrap();
    cluster.isolate(3);
    cluster.change(0, Change::SetRole(id(2), Role::Voter)).unwrap();
    cluster.advance(10 * TICK);
    cluster.nodes[0].tasks.crash();
    cluster.heal();
    assert_eq!(cluster.propose(3, "x"), Ok(1));
}
