//! Different spellings of an address must identify the same member.

use littleraft_test_support::free_address;

use crate::common::Server;
use crate::ctl::{rejected, retry};

/// Adds a member by host name, then starts it with its IP address using `start`.
fn joins_by_its_address(start: impl Fn(&str, &str) -> Server) {
    let first = Server::single();
    let port = free_address().port();
    retry(&first.client_url, &["put", "key", "value"]);
    let added = format!("http://LocalHost:{port}");
    retry(&first.client_url, &["member", "add", "two", "--learner", "--peer-urls", &added]);
    let member = first.flag("--initial-advertise-peer-urls");
    let member = member.replace("127.0.0.1", "localhost");
    let second = start(&format!("http://127.0.0.1:{port}"), &member);
    assert_eq!(retry(&second.client_url, &["get", "key", "--consistency=s"]), "key\nvalue\n");
    assert_eq!(retry(&first.client_url, &["member", "list"]).lines().count(), 2);
}

#[test]
fn member_added_by_host_name_joins_by_ip_address() {
    joins_by_its_address(|own, member| {
        Server::joining("two", own, &format!("default={member}"), &[])
    });
}

#[test]
fn join_reuses_member_added_under_another_spelling() {
    joins_by_its_address(|own, member| Server::joining_at("two", own, member));
}

#[test]
fn duplicate_address_in_another_spelling_is_rejected() {
    let server = Server::single();
    let add = ["member", "add", "two", "--learner", "--peer-urls", "http://[::1]:1"];
    let added = retry(&server.client_url, &add);
    let id = added.split_whitespace().nth(1).expect("output should contain the ID");
    let own = server.flag("--initial-advertise-peer-urls");
    let own = own.replace("127.0.0.1:", "LOCALHOST:0");
    for args in [
        ["member", "add", "three", "--peer-urls", "http://[0:0::01]:1"],
        ["member", "add", "three", "--peer-urls", &own],
        ["member", "update", id, "--peer-urls", &own],
    ] {
        rejected(&server.client_url, &args, "Peer URLs already exists");
    }
}
