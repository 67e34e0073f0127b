//! Learners that do not await a promotion.

use std::sync::mpsc;

use littleraft::membership::{MemberChange, Role};
use littleraft_test_support::until;

use crate::fixture::http::Client;
use crate::fixture::machines::{App, Counter};
use crate::fixture::{Hosts, Node, address, assert_contains, pin_leader, wait};
use crate::metrics::value;
use crate::probes::{assert_not_ready, await_ready};

/// Returns the only voter of a cluster, and its read replica.
fn start(hosts: &Hosts) -> [Node<Counter>; 2] {
    let [first] = hosts.cluster::<Counter, 1>();
    first.add(5);
    wait(first.change_members(MemberChange::new().add_learner(2, address(2))));
    [first, Node::start(hosts.joining(2, 1))]
}

#[test]
fn read_replica_is_ready_and_healthy_also_after_losing_its_disk() {
    let hosts = Hosts::new();
    let [first, second] = start(&hosts);
    let check = |second: Node<Counter>| {
        await_ready(&Client::anonymous(&second.endpoint));
        assert_eq!(wait(second.read_stale(Counter::total)).value, 5);
        let status = hosts.healthy_status(&first, "--json").json();
        assert_eq!(status["members"][1]["role"], "learner");
        assert_eq!([&first, &second].map(|node| value(node, "is_read_replica")), [0.0, 1.0]);
    };
    check(second);
    hosts.run_at(&first, "status").assert_fails("replicas are healthy");
    hosts.wipe(2);
    check(Node::start(hosts.joining(2, 1)));
}

#[test]
fn lagging_read_replica_is_neither_ready_nor_healthy() {
    let hosts = Hosts::new();
    let [first, second] = start(&hosts);
    hosts.healthy_status(&first, "");
    let (entered, has_entered) = mpsc::channel();
    let (_release, released) = mpsc::channel::<()>();
    let _blocking = second.read_stale(move |_| (entered.send(()), released.recv()));
    has_entered.recv().unwrap();
    first.add(1);
    assert_not_ready(&second.endpoint, "lagging");
    hosts.run_at(&first, "status").assert_fails("replicas are healthy");
}

#[test]
fn learner_is_added_promoted_and_demoted() {
    let hosts = Hosts::new();
    let [first] = hosts.cluster::<Counter, 1>();
    let run = |line| hosts.run_at(&first, line).text();
    assert_contains(&run("member add --learner 2=127.0.0.1:2"), "added replica 2");
    let second = Node::<Counter>::start(hosts.joining(2, 1));
    hosts.healthy_status(&first, "");
    assert_eq!(first.status().membership.members[1].next_role, Some(Role::Learner));
    assert!(!second.status().is_voter);
    assert_eq!(run("member promote 2"), "replica 2 is a voter\n");
    second.await_status(|status| status.is_voter);

    let nodes = [first, second];
    let (leader, follower) = pin_leader(&nodes);
    let id = leader.id();
    let text = hosts.run_at(leader, &format!("member demote {id}")).text();
    assert_eq!(text, format!("replica {id} is a learner\n"));
    until("leadership has moved", || leader.status().leader == Some(follower.id()));
    hosts.healthy_status(leader, "");
    assert!(!leader.status().is_voter);
}

#[test]
fn read_replica_is_not_replaced_with_a_voter() {
    let hosts = Hosts::new();
    let [first, _second] = start(&hosts);
    hosts.run_at(&first, "member replace 2 3=127.0.0.1:3").assert_fails("member add --learner");
    assert_eq!(first.status().membership.members.len(), 2);
}
