//! The commands for a running cluster.

use std::time::Duration;

use littleraft::membership::MemberChange;
use littleraft_test_support::{until, until_some};
use serde_json::{Value, json};

use crate::auth::{Mount, Phase, Service};
use crate::fixture::http::Client;
use crate::fixture::machines::{Counter, Upgraded};
use crate::fixture::{Hosts, Node, admin, assert_contains, pin_leader, serve, settle, wait};

fn column(output: &Value, name: &str) -> Vec<Value> {
    let members = output["members"].as_array().unwrap();
    members.iter().map(|member| member[name].clone()).collect()
}

fn ids(node: &Node<Counter>) -> Vec<u64> {
    let members = node.status().membership.members.clone();
    members.iter().map(|member| member.id.0).collect()
}

/// Returns the health of each member, from a `status` command that must fail.
fn health(hosts: &Hosts, endpoints: &str) -> Vec<String> {
    let outcome = hosts.run(&format!("status --json --endpoints {endpoints}"));
    outcome.assert_fails("replicas are healthy");
    let health = column(&serde_json::from_str(&outcome.stdout()).unwrap(), "health");
    health.iter().map(|text| text.as_str().unwrap().to_owned()).collect()
}

#[test]
fn status_finds_all_members_from_one_endpoint() {
    let hosts = Hosts::new();
    let nodes = hosts.cluster::<Counter, 3>();
    let (leader, follower) = pin_leader(&nodes);
    let status = hosts.healthy_status(follower, "--json").json();
    let cluster = leader.status().cluster_id.unwrap();
    assert_eq!(status["cluster"], format!("{cluster:x}"));
    assert_eq!(column(&status, "health"), ["ok"; 3]);
    assert_eq!(column(&status, "term"), [leader.status().term; 3]);
    let mut roles = ["voter"; 3];
    roles[leader.id().0 as usize - 1] = "leader";
    assert_eq!(column(&status, "role"), roles);

    let text = hosts.healthy_status(follower, "").text();
    let lines: Vec<&str> = text.lines().collect();
    let header = "ID  ADDRESS      ROLE    TERM  COMMITTED  APPLIED  HEALTH";
    assert_eq!((lines[0], lines.len()), (header, 4));
    assert!(lines[2].starts_with("2   127.0.0.1:2  ") && lines[2].ends_with("  ok"));
}

#[test]
fn metadata_of_the_application_does_not_hide_the_admin_port() {
    let hosts = Hosts::new();
    let [first, second] = hosts.cluster::<Counter, 2>();
    wait(first.change_members(MemberChange::new().set_metadata(2, "127.0.0.1:8002")));
    hosts.healthy_status(&first, "");
    drop(second);
    let _second = Node::<Counter>::start(hosts.initial(2, 2));
    hosts.healthy_status(&first, "");
    assert_eq!(first.status().membership.members[1].metadata, "127.0.0.1:8002");
}

#[test]
fn diverged_replica_fails_the_status_and_gives_no_backup() {
    let hosts = Hosts::new();
    let nodes = [1, 2].map(|id| Node::<Counter>::start(hosts.initial(id, 3)));
    let (builder, endpoint) = serve(hosts.initial(3, 3), admin());
    let third = Node { replica: builder.start(Counter::diverged).unwrap(), endpoint };
    until("the third replica pauses", || {
        // This fails while a diverged leader resigns.
        drop(nodes[0].replica.propose(1).wait());
        third.status().apply_error.is_some()
    });
    let status = hosts.run_at(&nodes[0], "status");
    status.assert_fails("");
    assert_contains(&status.stdout(), "state has diverged from replica");
    assert_contains(&status.stdout(), "\n- correct the program");
    let client = Client::anonymous(&third.endpoint).with_token();
    assert_eq!(client.get("/ready").code, 503);
    assert_contains(&client.get("/backup").text(), "diverged");
}

#[test]
fn status_shows_a_digest_mismatch_and_succeeds() {
    let mut hosts = Hosts::new();
    hosts.config.digest_interval = Some(Duration::from_millis(50));
    let nodes = [1, 2].map(|id| Node::<Counter>::start(hosts.initial(id, 3)));
    let (builder, endpoint) = serve(hosts.initial(3, 3), admin());
    let (third, _endpoint) = (builder.start(Upgraded::default).unwrap(), endpoint);
    until("the third replica is outvoted", || {
        nodes[0].add(1);
        third.status().digest_mismatch.is_some_and(|mismatch| mismatch.is_outvoted)
    });
    let status = hosts.healthy_status(&nodes[0], "--json").json();
    assert_contains(status["members"][2]["warning"].as_str().unwrap(), "the state digest");
    assert_contains(&hosts.healthy_status(&nodes[0], "").text(), "the state digest");
}

#[test]
fn status_works_without_a_quorum() {
    let hosts = Hosts::new();
    let [first, second, third] = hosts.cluster::<Counter, 3>();
    drop((second, third));
    first.await_status(|status| status.leader.is_none());
    until("the other members are unreachable", || {
        let health = health(&hosts, &first.endpoint);
        assert_eq!(health[0], "no leader");
        let is_unreachable = |text: &String| text.starts_with("unreachable");
        health[1..].iter().all(is_unreachable)
    });
    let outcome = hosts.run_at(&first, "status");
    outcome.assert_fails("only 0 of 3 replicas are healthy");
    assert_contains(&outcome.stdout(), "no leader");
}

#[test]
fn status_shows_why_a_member_is_joining() {
    let hosts = Hosts::new();
    let [first] = hosts.cluster::<Counter, 1>();
    hosts.run_at(&first, "member add 2=127.0.0.1:2").text();
    hosts.hub.cut(1, 2);
    let second = Node::<Counter>::start(hosts.joining(2, 1));
    second.await_status(|status| status.joining.is_some());
    assert_contains(&health(&hosts, &first.endpoint)[1], "no admin port");
    assert_contains(&health(&hosts, &second.endpoint)[0], "joining");
    until("both endpoints respond", || {
        let health = health(&hosts, &format!("{},{}", second.endpoint, first.endpoint));
        health[0] == "ok" && health[1].contains("joining")
    });
}

#[test]
fn endpoints_of_different_clusters_are_rejected() {
    let [hosts, others] = [Hosts::new(), Hosts::new()];
    let [node] = hosts.cluster::<Counter, 1>();
    let [other] = others.cluster::<Counter, 1>();
    node.add(1);
    other.add(1);
    let endpoints = format!("--endpoints {},http://{}", node.endpoint, other.endpoint);
    // On a busy host, the status request to one of them may time out.
    until("both endpoints respond", || {
        let outcome = hosts.run(&format!("backup file {endpoints}"));
        outcome.stderr().contains("different clusters")
    });
}

#[test]
fn status_shows_a_moved_member_until_it_is_updated() {
    let hosts = Hosts::new();
    let [first, second] = hosts.cluster::<Counter, 2>();
    // No admin port is open on the old host, so only `--endpoints` leads to the moved member.
    let third = Node::<Counter>::start(hosts.joining(3, 1).address("127.0.0.2:3"));
    third.await_status(|status| status.is_voter);
    drop(third);
    let third = Node::start(hosts.joining(3, 1));

    let remedy = "member update 3=127.0.0.1:3";
    for node in [&first, &second, &third] {
        until_some("the remedy is shown", || {
            let outcome = hosts.run_at(node, "status");
            let is_shown = outcome.stdout().contains(&format!("run `{remedy}`"));
            is_shown.then(|| outcome.assert_fails("replicas are healthy"))
        });
    }
    until("the address is recorded", || hosts.run_at(&first, remedy).0.status.success());
    hosts.healthy_status(&first, "");
}

#[test]
fn commands_reach_a_nested_router() {
    let service = Service::start(admin(), Mount::Nested, Phase::Running);
    let hosts = &service.hosts;
    let node = &service.node;
    assert_contains(&hosts.healthy_status(node, "").text(), "leader");
    assert_contains(&hosts.run_at(node, "backup file").text(), "saved");
}

#[test]
fn missing_or_unreachable_endpoint_is_reported() {
    let hosts = Hosts::new();
    hosts.run("status").assert_fails("set --endpoints");
    let outcome = hosts.run("status --endpoints 127.0.0.1:0");
    outcome.assert_fails("no replica has returned its status (127.0.0.1:0: ");
}

#[test]
fn members_are_listed_and_edited() {
    let hosts = Hosts::new();
    let [first] = hosts.cluster::<Counter, 1>();
    let run = |line| hosts.run_at(&first, line);
    let text = run("member add 2=127.0.0.1:2").text();
    assert_contains(&text, "added replica 2; start it at 127.0.0.1:2");
    assert_contains(&text, "join 127.0.0.1:1\n");
    let added = run("member add 3=127.0.0.1:3 --json").json();
    assert_eq!(column(&added, "role"), ["voter", "learner", "learner"]);

    let text = run("member update 2=moved:2").text();
    assert_eq!(text, "set the address of replica 2 to moved:2\n");
    let updated = run("member update 3=moved:3 --json").json();
    assert_eq!(column(&updated, "address")[1..], ["moved:2", "moved:3"]);
    let text = run("member set-priority 1 5").text();
    assert_eq!(text, "set the priority of replica 1 to 5\n");
    let changed = run("member set-priority 2 4 --json").json();
    assert_eq!(column(&changed, "priority"), [5, 4, 0]);
    assert_eq!(run("member remove 3").text(), "removed replica 3\n");

    let table = "ID  ADDRESS      ROLE     PRIORITY\n\
                 1   127.0.0.1:1  voter    5\n\
                 2   moved:2      learner  4\n";
    assert_eq!(run("member list").text(), table);
    let own = json!({"id": 1, "address": "127.0.0.1:1", "role": "voter", "priority": 5});
    let expected = json!({"members": [own]});
    assert_eq!(run("member remove 2 --json").json(), expected);
    assert_eq!(run("member --json list").json(), expected);

    run("member remove 1").assert_fails("voter");
    run("member set-priority 9 1").assert_fails("9");
    assert_eq!(run("member list --json").json(), expected);
}

#[test]
fn dead_member_is_replaced() {
    let hosts = Hosts::new();
    let [first, second, third] = hosts.cluster::<Counter, 3>();
    first.add(5);
    drop(third);
    first.add(1);
    let text = hosts.run_at(&first, "member replace 3 4=127.0.0.1:4").text();
    assert_contains(&text, "Replica 3 is removed once the new one has caught up");
    let fourth = Node::start(hosts.joining(4, 1));
    settle([&first, &second, &fourth]);
    until("3 is removed", || ids(&first) == [1, 2, 4]);
    assert_eq!(fourth.total(), 6);
    hosts.healthy_status(&first, "");

    let replaced = hosts.run_at(&first, "member replace 4 5=127.0.0.1:5 --json");
    assert_eq!(column(&replaced.json(), "id"), [1, 2, 4, 5]);
}

#[test]
fn leader_is_removed_through_its_own_endpoint() {
    let hosts = Hosts::new();
    let nodes = hosts.cluster::<Counter, 3>();
    let (leader, follower) = pin_leader(&nodes);
    let id = leader.id().0;
    let text = hosts.run_at(leader, &format!("member remove {id}")).text();
    assert_eq!(text, format!("removed replica {id}\n"));
    leader.await_status(|status| status.stopped.is_some());
    follower.add(1);
    assert!(!ids(follower).contains(&id));
}

#[test]
fn leader_is_moved() {
    let hosts = Hosts::new();
    let nodes = hosts.cluster::<Counter, 3>();
    let (old, new) = pin_leader(&nodes);
    let move_to = |node: &Node<Counter>, flags| {
        let outcome = hosts.run_at(old, &format!("move-leader {}{flags}", node.id()));
        assert_eq!(old.status().leader, Some(node.id()), "{outcome:?}");
        outcome
    };
    let text = format!("replica {} is the leader\n", new.id());
    assert_eq!(move_to(new, "").text(), text);
    let term = old.status().term;
    assert_eq!(move_to(new, "").text(), text);
    assert_eq!(old.status().term, term);
    assert_eq!(move_to(old, " --json").json(), json!({"leader": old.id()}));
    hosts.run_at(old, "move-leader 9").assert_fails("replica 9");
}

#[test]
fn timing_is_read_and_changed() {
    let hosts = Hosts::new();
    let [first, second] = hosts.cluster::<Counter, 2>();
    let text = "heartbeat interval: 20ms\nelection timeout: 300ms\n";
    assert_eq!(hosts.run_at(&first, "timing get").text(), text);
    let set = hosts.run_at(&first, "timing set --election 2s");
    assert_eq!(set.text(), text.replace("300ms", "2s"));
    let set = hosts.run_at(&second, "timing set --heartbeat 25ms --json");
    let expected = json!({"heartbeat_seconds": 0.025, "election_seconds": 2.0});
    assert_eq!(set.json(), expected);

    let invalid = hosts.run_at(&first, "timing set --election 100ms");
    invalid.assert_fails("at least five times the heartbeat interval");
    assert_eq!(hosts.run_at(&first, "timing get --json").json(), expected);
    let timing = first.status().membership.timing.unwrap();
    assert_eq!(timing.election, Duration::from_secs(2));
}
