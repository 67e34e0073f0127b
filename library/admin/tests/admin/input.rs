//! Files and arguments as people save and type them, and commands that they paste.

use std::fs;

use littleraft_admin::read_tokens;
use littleraft_test_support::{saved_forms, until_some};

use crate::fixture::machines::Counter;
use crate::fixture::{Hosts, Node, assert_contains};

const RESTORE: &str = "restore file --data-dir new --id 1";

fn hosts_with_backup() -> Hosts {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    hosts.run_at(&node, "backup file").text();
    hosts
}

#[test]
fn tokens_are_the_same_in_each_saved_form() {
    let hosts = Hosts::new();
    let [first, second] = ["1", "2"].map(|digit| digit.repeat(32));
    for (form, bytes) in saved_forms(&format!("{first}\n# Zürich\n{second}\n")) {
        fs::write(hosts.path("tokens"), bytes).unwrap();
        assert_eq!(read_tokens(hosts.path("tokens")).expect(form), [&*first, &*second]);
    }
}

#[test]
fn endpoints_may_have_spaces_and_a_trailing_comma() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    let list = format!(" {0}, {0}\r,", node.endpoint);
    let variables = [("LITTLE_RAFT_ADMIN_TOKEN_FILE", "token"), ("LITTLE_RAFT_ENDPOINTS", &list)];
    assert_eq!(hosts.run_with(&variables, "status --json").json()["members"][0]["health"], "ok");
}

#[test]
fn restored_members_may_have_spaces_and_a_trailing_comma() {
    let hosts = hosts_with_backup();
    let [plain, spaced] = ["1=a:1,2=b:2", "1=a:1\r,\t2\t=\tb:2,"].map(|members| {
        let restored = hosts.run(&format!("{RESTORE} --json --members {members}")).json();
        fs::remove_dir_all(hosts.path("new")).unwrap();
        restored
    });
    assert_eq!(plain, spaced);
}

#[test]
fn restored_member_needs_a_host_and_a_port() {
    let hosts = hosts_with_backup();
    for members in ["1=a", "1=a:1;2=b:2", "1=a:1\t2=b:2", "1=a:1,2=", "1=0.0.0.0:1,2=b:2"] {
        hosts.run(&format!("{RESTORE} --members {members}")).assert_fails("HOST:PORT");
        assert!(!hosts.path("new").exists());
    }
    hosts.run(&format!("{RESTORE} --members 1=0.0.0.0:1")).text();
}

#[test]
fn restored_member_of_a_custom_transport_keeps_its_form() {
    let hosts = hosts_with_backup();
    hosts.run(&format!("{RESTORE} --members 1=first --custom-transport")).text();
    let node =
        Node::<Counter>::start(hosts.initial(1, 1).address("first").data_dir(hosts.path("new")));
    assert_eq!(node.total(), 0);
    assert_eq!(node.status().membership.members[0].address, "first");
}

#[test]
fn recover_prints_its_quoted_directories() {
    let hosts = Hosts::new();
    let nodes = hosts.cluster::<Counter, 2>();
    nodes[0].add(1);
    drop(nodes);
    fs::rename(hosts.path("1"), hosts.path("a&b")).unwrap();
    let text = hosts.run("recover --data-dir a&b/data --state-dir $state").text();
    assert_contains(&text, "recover --data-dir 'a&b/data' --state-dir '$state' --accept-data-loss");
}

#[test]
fn remedy_for_a_moved_member_is_quoted() {
    let hosts = Hosts::new();
    let [_first, second] = hosts.cluster::<Counter, 2>();
    drop(second);
    let second = Node::<Counter>::start(hosts.initial(2, 2).address("[::1]:2"));
    let status = until_some("the remedy is shown", || {
        let status = hosts.run_at(&second, "status").stdout();
        status.contains("member update 2=").then_some(status)
    });
    assert_contains(&status, "member update 2='[::1]:2'");
}
