//! The probes and the credentials of a host, and its shutdown.

use std::net::TcpStream;

use littleraft_admin::{Admin, ServeError};
use littleraft_test_support::{until, until_some};

use super::{BROKEN, DIVERGED, Host, create_directory, start_hosts};
use crate::fixture::{Hosts, assert_contains, wait};
use crate::probes::{assert_not_ready, await_ready};

#[test]
fn stopped_groups_and_those_that_work_nowhere_leave_the_host_ready() {
    let hosts = Hosts::new();
    create_directory(&hosts, 1, BROKEN);
    let [host] = start_hosts(&hosts, 0..3);
    wait(host.get(0).unwrap().stop());
    // The group may have a leader on other hosts.
    assert_not_ready(&host.endpoint, "1 of 4 groups are not running, or have not caught up (666)");
    let client = host.client();
    await_ready(&client);

    wait(host.get(1).unwrap().stop());
    let codes = ["/health", "/ready", "/groups/1/ready", "/groups/2/ready"];
    assert_eq!(codes.map(|path| client.get(path).code), [200, 200, 503, 200]);
    let failed = client.get("/groups/666/ready").text();
    assert!(failed.contains("failed to start") && !failed.contains("private"), "{failed}");

    wait(host.stop());
    until_some("the port is closed", || TcpStream::connect(&host.endpoint).err());
}

#[test]
fn wiped_host_is_ready_once_it_votes_again() {
    let hosts = Hosts::new();
    let [_first, _second, third] = start_hosts(&hosts, 0..2);
    let address = third.address.clone();
    drop(third);
    hosts.wipe(3);
    let third = Host::start_at(&hosts, 3, address);
    await_ready(&third.client());
    assert!((0..2).all(|group| third.get(group).unwrap().status().is_voter));
}

#[test]
fn group_that_fails_only_here_stops_a_rollout_but_one_without_a_quorum_does_not() {
    let hosts = Hosts::new();
    let members = start_hosts::<3>(&hosts, 0..4);
    members[..2].iter().for_each(|host| wait(host.get(0).unwrap().stop()));
    let [_first, _second, third] = members;
    let address = third.address.clone();
    drop(third);
    let third = Host::start_broken(&hosts, 3, address.clone(), 3);
    assert_not_ready(
        &third.endpoint,
        "2 of 4 groups are not running, or have not caught up (0, 3)",
    );
    // Group 0 is excused, so the time that both groups get has passed.
    assert_not_ready(&third.endpoint, "1 of 4 groups are not running, or have not caught up (3)");
    drop(third);
    await_ready(&Host::start_at(&hosts, 3, address).client());
}

#[test]
fn paused_group_does_not_stop_a_rollout() {
    let hosts = Hosts::new();
    let [_first, _second, third] = start_hosts(&hosts, DIVERGED..DIVERGED + 3);
    wait(third.get(DIVERGED).unwrap().status_when(|status| status.apply_error.is_some()));
    let address = third.address.clone();
    drop(third);
    let third = Host::start_at(&hosts, 3, address);
    await_ready(&third.client());
    assert_eq!(third.client().get(&format!("/groups/{DIVERGED}/ready")).code, 503);
}

#[test]
fn host_whose_groups_have_all_failed_is_not_ready() {
    let hosts = Hosts::new();
    create_directory(&hosts, 1, BROKEN);
    let host = Host::start(&hosts, 1);
    assert_not_ready(&host.endpoint, "1 of 1 groups have no leader, are paused or have failed");
}

#[test]
fn host_is_not_ready_while_most_groups_have_no_leader() {
    let hosts = Hosts::new();
    let [first, second] = start_hosts(&hosts, 0..3);
    let client = first.client();
    await_ready(&client);
    let lose_quorum = |group| {
        wait(second.get(group).unwrap().stop());
        until("no leader", || first.get(group).unwrap().status().leader.is_none());
    };
    lose_quorum(0);
    await_ready(&client);
    lose_quorum(2);
    assert_not_ready(
        &first.endpoint,
        "2 of 3 groups have no leader, are paused or have failed (0, 2)",
    );
    second.open(2).unwrap();
    await_ready(&client);
}

#[test]
fn only_probes_and_metrics_are_public() {
    let hosts = Hosts::new();
    let [host] = start_hosts(&hosts, 0..1);
    let unprotected = Admin::new().serve_groups(&host, "127.0.0.1:0");
    assert!(matches!(unprotected, Err(ServeError::NoCredentials)));
    let client = host.client();
    for path in ["/status", "/groups", "/groups/0/status", "/groups/0/backup", "/groups/9/members"]
    {
        assert_eq!(client.get(path).code, 401, "{path}");
    }
    for path in [
        "/delete-group",
        "/drain",
        "/finish-upgrade",
        "/groups/0/members",
        "/groups/0/leader",
        "/groups/0/timing",
    ] {
        assert_eq!(client.request("POST", path, "true").unwrap().code, 401, "{path}");
    }
    let client = client.with_token();
    assert_eq!(client.get("/groups/0/status").code, 200);
    assert_eq!(client.get("/groups/x/status").code, 400);
    let unknown = client.get("/groups/9/status");
    assert_eq!(unknown.code, 404);
    assert_contains(&unknown.text(), "group 9 is not open on this host");
}

#[cfg(unix)]
#[test]
fn signal_drains_the_host() {
    use crate::fixture::http::runtime;
    use crate::fixture::{TIMEOUT, in_child_process};

    in_child_process("groups::probes::signal_drains_the_host", || {
        let hosts = Hosts::new();
        let [first, _second] = start_hosts(&hosts, 0..2);
        runtime().block_on(async {
            let shutdown = littleraft_admin::groups_shutdown_signal(first.groups.clone()).unwrap();
            let kill = format!("kill -TERM {}", std::process::id());
            let mut shell = std::process::Command::new("sh");
            assert!(shell.args(["-c", &kill]).status().unwrap().success());
            tokio::time::timeout(TIMEOUT, shutdown).await.unwrap();
        });
        assert!(first.hosts()[0].is_draining);
        assert_not_ready(&first.endpoint, "shutting down");
        // The groups still serve the requests that are being drained.
        wait(first.get(0).unwrap().propose(1));
    });
}
