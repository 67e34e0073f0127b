//! `/health` and `/ready`, and the lifetime of the port.

use std::net::TcpStream;
use std::sync::mpsc;
use std::{io, thread};

use axum::Router;
use littleraft::membership::ReplicaId;
use littleraft::request::WeakReplica;
use littleraft_test_support::{until, until_some};

use crate::fixture::http::{Client, Server};
use crate::fixture::machines::{App, Counter, Store};
use crate::fixture::{Hosts, Node, admin, assert_contains, serve, settle, wait};

#[track_caller]
pub fn await_ready(client: &Client) {
    until("ready", || client.get("/ready").code == 200);
}

/// Asserts that the replica is healthy but not ready, and waits until it reports `reason`.
#[track_caller]
pub fn assert_not_ready(endpoint: &str, reason: &str) {
    let client = Client::anonymous(endpoint);
    assert_eq!(client.get("/health").code, 200);
    until(reason, || {
        let response = client.get("/ready");
        assert_eq!(response.code, 503);
        response.text().contains(reason)
    });
}

#[track_caller]
fn await_closed(endpoint: &str) {
    until_some("the port is closed", || TcpStream::connect(endpoint).err());
}

#[test]
fn joining_replica_is_healthy_and_reports_its_reason() {
    let hosts = Hosts::new();
    let first = Node::<Counter>::start(hosts.initial(1, 2));
    let reason = "joining: a new cluster needs all initial members; waiting for";
    assert_not_ready(&first.endpoint, reason);
    let _second = Node::<Counter>::start(hosts.initial(2, 2));
    await_ready(&Client::anonymous(&first.endpoint));
}

#[test]
fn endpoint_responds_while_the_factory_is_blocked() {
    let hosts = Hosts::new();
    // The second start finds the data of the first.
    for _ in 0..2 {
        let (builder, endpoint) = serve(hosts.initial(1, 1), admin());
        let (entered, has_entered) = mpsc::channel();
        let (release, released) = mpsc::channel();
        let factory = move || {
            entered.send(()).unwrap();
            released.recv().unwrap_or(());
            Counter::default()
        };
        let starting = thread::spawn(|| builder.start(factory).unwrap());
        has_entered.recv().unwrap();
        assert_not_ready(&endpoint, "starting");
        let client = Client::anonymous(&endpoint);
        assert_contains(&client.get("/metrics").text(), "little_raft_has_leader 0");
        assert_contains(&client.clone().with_token().get("/status").text(), "starting");
        drop(release);
        let replica = starting.join().unwrap();
        let _node = Node { replica, endpoint };
        await_ready(&client);
    }
}

#[test]
fn status_is_unhealthy_while_the_state_machine_is_blocked() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    hosts.healthy_status(&node, "");
    let (release, released) = mpsc::channel::<()>();
    let _blocking = node.read_stale(move |_| released.recv());
    let status = Client::anonymous(&node.endpoint).with_token().get("/status");
    drop(release);
    assert_contains(&status.text(), "cannot serve a read");
}

#[test]
fn wiped_member_is_ready_only_once_it_votes() {
    let hosts = Hosts::new();
    let [first, _second, third] = hosts.cluster::<Counter, 3>();
    first.add(5);
    drop(third);
    hosts.wipe(3);
    let third = Node::<Counter>::start(hosts.initial(3, 3));
    await_ready(&Client::anonymous(&third.endpoint));
    assert!(third.status().is_voter);
    assert_eq!(wait(third.read_stale(Counter::total)).value, 5);
}

#[test]
fn replica_without_quorum_is_healthy_but_not_ready() {
    let hosts = Hosts::new();
    let [first, second] = hosts.cluster::<Counter, 2>();
    drop(second);
    assert_not_ready(&first.endpoint, "no quorum");
}

#[test]
fn witness_is_ready_and_listed_but_has_no_backup() {
    let mut hosts = Hosts::new();
    hosts.config.witnesses = vec![ReplicaId(3)];
    let nodes = [1, 2].map(|id| Node::<Counter>::start(hosts.initial(id, 3)));
    let (builder, endpoint) = serve(hosts.initial(3, 3), admin());
    let replica = builder.start_witness().unwrap();
    let witness = Node { replica, endpoint };
    nodes[0].add(1);
    await_ready(&Client::anonymous(&witness.endpoint));
    settle([&witness]);
    let status = hosts.healthy_status(&nodes[0], "--json").json();
    assert_eq!(status["members"][2]["role"], "witness");
    assert_contains(&hosts.run_at(&witness, "member list").text(), "witness");

    let backup = hosts.run_at(&witness, "backup file");
    backup.assert_fails("a witness has no state");
    assert!(!hosts.path("file").exists());
    drop(nodes);
    witness.await_status(|status| status.leader.is_none());
    assert_not_ready(&witness.endpoint, "no leader");
}

#[test]
fn router_of_a_stopped_replica_is_unhealthy() {
    let hosts = Hosts::new();
    let (builder, routes) = admin().attach(hosts.initial(1, 1)).unwrap();
    let server = Server::start(Router::new().merge(routes));
    let replica = Counter::start(builder);
    let client = Client::anonymous(&server.address);
    assert_eq!(client.get("/health").code, 200);
    wait(replica.stop());
    assert_eq!(client.get("/health").code, 503);
    drop(replica);
    assert_eq!(client.get("/health").code, 503);
    assert_eq!(client.get("/ready").code, 503);
}

#[test]
fn port_closes_when_the_replica_stops() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    let client = Client::anonymous(&node.endpoint).with_token();
    let dashboard = client.get("/dashboard/frames");
    wait(node.stop());
    await_closed(&node.endpoint);
    assert_contains(&dashboard.text(), "data:");
}

#[test]
fn port_closes_when_the_replica_is_dropped() {
    for count in [1, 2] {
        let hosts = Hosts::new();
        let (builder, endpoint) = serve(hosts.initial(1, count), admin());
        let weak: WeakReplica<Counter> = builder.weak_replica();
        let replica = Counter::start(builder);
        drop(replica);
        await_closed(&endpoint);
        assert!(weak.upgrade().is_none());
    }
}

#[test]
fn endpoint_is_healthy_before_the_start() {
    let hosts = Hosts::new();
    let (_builder, endpoint) = serve(hosts.initial::<Counter>(1, 1), admin());
    assert_not_ready(&endpoint, "not running");
}

#[test]
fn port_closes_if_the_replica_never_starts() {
    let hosts = Hosts::new();
    let (builder, endpoint) = serve(hosts.initial::<Counter>(1, 1), admin());
    drop(builder);
    await_closed(&endpoint);

    let (builder, endpoint) = serve(hosts.initial(2, 1), admin());
    builder.start(Counter::default).unwrap_err();
    await_closed(&endpoint);

    let (builder, endpoint) = serve(hosts.initial::<Store>(1, 1), admin());
    let open = |_: &_| Err(io::Error::other("injected failure"));
    builder.start_durable(open).unwrap_err();
    await_closed(&endpoint);
}
