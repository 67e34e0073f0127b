//! The command-line tool, against hosts with groups.

use littleraft_test_support::{free_address, until, until_some};
use serde_json::json;

use super::{BROKEN, Host, create, create_directory, start_hosts};
use crate::fixture::machines::{App, Counter};
use crate::fixture::{Hosts, assert_contains, wait};

#[test]
fn status_lists_all_hosts_and_their_unhealthy_groups() {
    let hosts = Hosts::new();
    // Host 1 shares no group with host 3.
    let members = start_hosts::<3>(&hosts, 0..0);
    create(&members[..2], 0..2);
    create(&members[1..], 2..3);
    let [first, _second, third] = members;
    let rows = until_some("all hosts are found", || {
        let status = first.run_until_success(&hosts, "status --json").json();
        status["hosts"].as_array().filter(|rows| rows.len() == 3).cloned()
    });
    assert_eq!(rows.iter().map(|row| &row["groups"]).collect::<Vec<_>>(), [2, 3, 1]);

    create_directory(&hosts, 3, BROKEN);
    third.open(BROKEN).unwrap_err();
    let failed = until_some("the group is reported", || {
        let status = first.run(&hosts, "status");
        status.stdout().contains("3     666    group 666 cannot start").then_some(status)
    });
    failed.assert_fails("host 3: ");
    wait(first.get(1).unwrap().stop());
    assert_contains(&first.run(&hosts, "status").stdout(), "1     1      stopped: shutdown");
    drop(third);
    assert_contains(&first.run(&hosts, "status").stdout(), "unreachable");
}

#[test]
fn status_blames_only_the_host_that_is_down() {
    let hosts = Hosts::new();
    let [first, _second, third] = start_hosts(&hosts, 0..6);
    first.run_until_success(&hosts, "status");
    drop(third);
    let misses_a_follower = |group| first.get(group).unwrap().status().followers.len() == 1;
    until("only host 3 is unhealthy", || {
        let has_noticed = (0..6).any(misses_a_follower);
        let status = first.run(&hosts, "status --json");
        let json: serde_json::Value = serde_json::from_str(&status.stdout()).unwrap();
        has_noticed && [0, 1].map(|row| json["hosts"][row]["health"] == "ok") == [true; 2]
    });
    first.run(&hosts, "status").assert_fails("host 3: unreachable");
}

#[test]
fn groups_are_listed_and_found_through_any_host() {
    let hosts = Hosts::new();
    let members = start_hosts::<3>(&hosts, 0..0);
    create(&members[..2], 0..1);
    create(&members[1..], 7..8);
    until("both groups are listed", || {
        let listed = members[0].run(&hosts, "groups --json").json();
        let row = |index: usize| {
            json!([listed["groups"][index]["group"], listed["groups"][index]["hosts"]])
        };
        [row(0), row(1)] == [json!([0, [1, 2]]), json!([7, [2, 3]])]
    });
    members[0].run_until_success(&hosts, "status --group 7");
    members[0].run(&hosts, "status --group 8").assert_fails("no host that responds has group 8");
}

#[test]
fn status_fails_for_an_empty_host_and_for_a_silent_endpoint() {
    let hosts = Hosts::new();
    let empty = Host::start(&hosts, 1);
    crate::probes::assert_not_ready(&empty.endpoint, "no other host has reached it");
    empty.run(&hosts, "status").assert_fails("no other host has reached it");
    create(std::slice::from_ref(&empty), 0..1);
    empty.run_until_success(&hosts, "status");
    let status = hosts.run(&format!("status --endpoints {},{}", empty.endpoint, free_address()));
    status.assert_fails("some endpoints do not respond");
}

#[test]
fn status_fails_if_a_host_runs_another_cluster_with_the_same_group_id() {
    let hosts = Hosts::new();
    let members = start_hosts::<3>(&hosts, 0..0);
    create(&members[..2], 0..1);
    create(&members[2..], 0..1);
    let [first, _second, third] = members;
    first.run(&hosts, &format!("member add --learner 3={} --group 0", third.address)).text();
    until("the member is reported", || {
        first.run(&hosts, "status").stdout().contains("replica 3 does not respond to this leader")
    });
}

#[test]
fn cluster_commands_apply_to_one_group() {
    let hosts = Hosts::new();
    let [first, second] = start_hosts(&hosts, 0..2);
    let third = Host::start(&hosts, 3);
    first.run(&hosts, "member list").assert_fails("select one with --group");
    third.run(&hosts, "member list --group 1").assert_fails("no host that responds has group 1");
    // The tool finds the second member, although no membership has its admin port.
    let status = first.run_until_success(&hosts, "status --group 1 --json").json();
    assert_eq!(status["members"][1]["health"], "ok");

    // These are the default timeouts of a group, which a single replica rejects.
    let endpoints = format!("--endpoints {},{}", third.endpoint, second.endpoint);
    hosts.run(&format!("timing set --heartbeat 1s --election 3s --group 1 {endpoints}")).text();
    first.run(&hosts, "timing set --election 2s --group 1").assert_fails("at least three times");

    let added = first.run(&hosts, &format!("member add 3={} --group 1", third.address));
    assert_contains(&added.text(), "its host now copies group 1");
    until("the group is copied", || third.route(1).is_some());
    assert_eq!(first.get(0).unwrap().status().membership.members.len(), 2);
}

#[test]
fn group_is_deleted_through_any_host() {
    let hosts = Hosts::new();
    let members = start_hosts::<3>(&hosts, 0..1);
    create(&members[1..], 7..8);
    members[0].run_until_success(&hosts, "status --group 7");
    for _ in 0..2 {
        assert_eq!(members[0].run(&hosts, "delete-group 7").text(), "group 7 is deleted\n");
    }
    until("the removal", || members.iter().all(|host| host.list().unwrap() == [0]));
    members[0].run(&hosts, "delete-group 8").assert_fails("no host that responds has group 8");

    let [first, _second, third] = members;
    drop(third);
    first.run(&hosts, "delete-group 7").assert_fails("may have been restored on a host that");
}

#[test]
fn drain_moves_all_leaders_until_it_is_canceled() {
    let hosts = Hosts::new();
    let [first, second] = start_hosts(&hosts, 0..4);
    let both = format!("drain --endpoints {},{}", first.endpoint, second.endpoint);
    hosts.run(&both).assert_fails("exactly one endpoint");
    until("host 1 leads a group", || first.leaders() > 0);
    assert_eq!(first.run(&hosts, "drain").text(), "host 1 is drained\n");
    assert_eq!(first.leaders(), 0);
    assert_eq!(super::metrics::value(&first, "is_draining"), 1.0);
    let status = second.run_until_success(&hosts, "status --json").json();
    assert_eq!(status["hosts"][0]["draining"], true);

    let canceled = first.run(&hosts, "drain --cancel --json").json();
    assert_eq!(canceled, json!({"id": 1, "draining": false}));
    until("host 1 leads a group again", || first.leaders() > 0);
}

#[test]
fn drain_rejects_a_single_replica() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    hosts.run_at(&node, "drain").assert_fails("that of a host with groups");
}

#[test]
fn group_is_restored_and_recovered_in_its_data_directory() {
    let hosts = Hosts::new();
    let [first, second] = start_hosts(&hosts, 0..2);
    for group in [0, 1] {
        wait(first.get(group).unwrap().propose(10 + group));
    }
    first.run(&hosts, "backup one.backup --group 1").text();
    wait(first.get(1).unwrap().propose(100));
    let addresses = [first.address.clone(), second.address.clone()];
    drop((first, second));

    hosts.wipe(2);
    std::fs::rename(hosts.path("1/groups/1"), hosts.path("old")).unwrap();
    let flags = format!("--data-dir 1/groups/1/data --id 1 --members 1={}", addresses[0]);
    hosts.run(&format!("restore one.backup {flags}")).text();
    hosts.run("recover --data-dir 1/groups/0/data --accept-data-loss").text();

    let [first, second] =
        [1, 2].map(|id| Host::start_at(&hosts, id, addresses[id as usize - 1].clone()));
    for group in [0, 1] {
        wait(first.open(group).unwrap().read(Counter::total));
        first.run(&hosts, &format!("member add 2={} --group {group}", second.address)).text();
        assert_eq!(wait(second.open(group).unwrap().read(Counter::total)), 10 + group);
    }
}
