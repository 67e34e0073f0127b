//! A restored or recovered cluster never runs beside the old one, and never repeats its terms.

use littleraft_test_support::until_some;

use crate::fixture::machines::Counter;
use crate::fixture::{Hosts, Node, address, assert_contains, settle, wait};
use crate::restore::restore;

fn back_up(hosts: &Hosts) -> [Node<Counter>; 3] {
    let nodes = hosts.cluster::<Counter, 3>();
    nodes[0].add(1);
    hosts.run_at(&nodes[0], "backup file").text();
    nodes
}

/// Replaces the data of member `id` with the backup, and starts it.
fn start_restored(hosts: &Hosts, id: u64, count: u64) -> Node<Counter> {
    hosts.wipe(id);
    hosts.run(&restore(id, count)).text();
    Node::start(hosts.initial(id, 3))
}

fn await_blocked(node: &Node<Counter>) {
    node.await_status(|status| {
        assert!(status.leader.is_none() && status.stopped.is_none(), "{status:?}");
        status.joining.as_ref().is_some_and(|cause| cause.to_string().contains("still working"))
    });
}

fn term(node: &Node<Counter>) -> u64 {
    node.add(0);
    node.status().term
}

/// Restores member 1 while the other two continue, and returns all three once it waits for them.
fn restore_while_the_majority_runs(hosts: &Hosts) -> [Node<Counter>; 3] {
    let [first, second, third] = back_up(hosts);
    drop(first);
    second.add(100);
    let first = start_restored(hosts, 1, 1);
    await_blocked(&first);
    [first, second, third]
}

#[test]
fn restored_member_waits_for_the_old_majority_but_not_for_a_minority() {
    let hosts = Hosts::new();
    let [first, second, _third] = restore_while_the_majority_runs(&hosts);
    drop(second);
    assert_eq!(first.total(), 1);
}

#[test]
fn status_of_the_old_cluster_shows_that_a_member_was_restored() {
    let hosts = Hosts::new();
    let [first, second, _third] = restore_while_the_majority_runs(&hosts);
    let status = hosts.run(&format!("status --endpoints {},{}", first.endpoint, second.endpoint));
    assert_contains(&status.stdout(), "this replica was restored");
}

#[test]
fn member_of_an_earlier_restore_is_named() {
    let hosts = Hosts::new();
    drop(back_up(&hosts));
    let [first, second, third] = [1, 2, 3].map(|id| start_restored(&hosts, id, 3));
    settle([&first, &second, &third]);
    drop((first, second));
    let [first, _second] = [1, 2].map(|id| start_restored(&hosts, id, 3));
    first.await_status(|status| {
        status.joining.as_ref().is_some_and(|cause| cause.to_string().contains("stop replica 3"))
    });
}

#[test]
fn repeated_restore_is_not_undone_by_the_first_one() {
    let hosts = Hosts::new();
    drop(back_up(&hosts));
    let [first, second, third] = [1, 2, 3].map(|id| start_restored(&hosts, id, 3));
    settle([&first, &second, &third]);
    drop(first);
    second.add(100);
    let first = start_restored(&hosts, 1, 3);
    await_blocked(&first);

    drop([second, third]);
    let _others = [2, 3].map(|id| start_restored(&hosts, id, 3));
    assert_eq!(first.total(), 1);
}

#[test]
fn recovered_member_stops_if_the_old_majority_returns() {
    let hosts = Hosts::new();
    drop(back_up(&hosts));
    hosts.run("recover --data-dir 1/data --accept-data-loss").text();
    let first = Node::<Counter>::start(hosts.initial(1, 3));
    let _second = Node::<Counter>::start(hosts.initial(2, 3));
    first.add(1);
    let _third = Node::<Counter>::start(hosts.initial(3, 3));
    let reason = until_some("the recovered member stops", || first.status().stopped);
    assert_contains(&reason.to_string(), "is still working");
    drop(first);
    let error = hosts.initial(1, 3).start(Counter::default).unwrap_err();
    assert_contains(&error.to_string(), "is still working");
}

#[test]
fn term_rises_with_each_restore_and_recovery() {
    let hosts = Hosts::new();
    let nodes = back_up(&hosts);
    for node in [&nodes[1], &nodes[2], &nodes[1], &nodes[0]] {
        until_some("a transfer", || node.transfer_leadership(Some(node.id())).wait().ok());
    }
    let mut terms = vec![term(&nodes[0])];
    drop(nodes);
    hosts.run("recover --data-dir 1/data --accept-data-loss").text();
    terms.push(term(&Node::start(hosts.initial(1, 3))));
    for _ in 0..2 {
        hosts.wipe(2);
        // The second member starts empty, so it must reach the high term at once.
        let first = start_restored(&hosts, 1, 2);
        let second = Node::start(hosts.initial(2, 2));
        wait(first.started());
        terms.push(term(&second));
        assert!(terms.is_sorted_by(|earlier, later| earlier < later), "{terms:?}");
    }
}

#[test]
fn restored_member_with_another_token_keeps_its_cluster_id() {
    let mut hosts = Hosts::new();
    drop(back_up(&hosts));
    hosts.wipe(1);
    hosts.run(&restore(1, 1)).text();
    hosts.config.token = "staging".into();
    let ids = [(); 2].map(|()| {
        let node = Node::<Counter>::start(hosts.initial(1, 1));
        assert_eq!(node.total(), 1);
        node.status().cluster_id
    });
    assert_eq!(ids[0], ids[1]);
}

fn await_rival(node: &Node<Counter>) {
    let reason = until_some("the new member stops", || node.status().stopped);
    assert_contains(&reason.to_string(), "is still working");
}

#[test]
fn members_that_the_old_majority_does_not_know_stop_too() {
    let hosts = Hosts::new();
    drop(back_up(&hosts));
    hosts.run("recover --data-dir 1/data --accept-data-loss").text();
    let first = Node::<Counter>::start(hosts.initial(1, 3));
    let [fourth, fifth] = [4, 5].map(|id| Node::start(hosts.joining(id, 1)));
    settle([&first, &fourth, &fifth]);
    let _old = [2, 3].map(|id| Node::<Counter>::start(hosts.initial(id, 3)));
    [first, fourth, fifth].iter().for_each(await_rival);
}

#[test]
fn second_restore_stops_if_the_majority_of_the_first_returns() {
    let hosts = Hosts::new();
    drop(back_up(&hosts));
    let restored = [1, 2, 3].map(|id| start_restored(&hosts, id, 3));
    settle(restored.each_ref());
    drop(restored);
    let first = start_restored(&hosts, 1, 1);
    assert_eq!(first.total(), 1);
    let [second, _third] = [2, 3].map(|id| Node::<Counter>::start(hosts.initial(id, 3)));
    await_rival(&first);
    second.add(1);
}

#[test]
fn members_that_were_each_restored_alone_do_not_both_run() {
    let hosts = Hosts::new();
    drop(back_up(&hosts));
    let nodes = [1, 2].map(|id| {
        hosts.wipe(id);
        let members = format!("--id {id} --members {id}={}", address(id));
        hosts.run(&format!("restore file --data-dir {id}/data {members}")).text();
        Node::<Counter>::start(hosts.initial(id, 3))
    });
    let stopped = || nodes.iter().position(|node| node.status().stopped.is_some());
    let stopped = until_some("one of them stops", stopped);
    await_rival(&nodes[stopped]);
    nodes[1 - stopped].add(1);
}
