//! Different spellings of an address must identify the same member.

use std::process::{Command, Output};
use std::time::{Duration, Instant};

use crate::bound::output;
use crate::common::{Server, free_port};

fn ctl(server: &Server, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_little-raft"));
    output(command.args(["--endpoints", &server.client_url]).args(args))
}

/// Repeats a command until it succeeds, and returns its output.
fn soon(server: &Server, args: &[&str]) -> String {
    let end = Instant::now() + Duration::from_secs(60);
    loop {
        let output = ctl(server, args);
        if output.status.success() {
            return String::from_utf8_lossy(&output.stdout).into_owned();
        }
        assert!(Instant::now() < end, "{args:?}: {output:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Adds a member by host name, then starts it with its IP address using `start`.
fn joins_by_its_address(start: impl Fn(&str, &str) -> Server) {
    let (first, port) = (Server::ours(), free_port());
    soon(&first, &["put", "key", "value"]);
    let added = format!("http://LocalHost:{port}");
    soon(
        &first,
        &["member", "add", "two", "--learner", "--peer-urls", &added],
    );
    let member = first.flag("--initial-advertise-peer-urls");
    let member = member.replace("127.0.0.1", "localhost");
    let second = start(&format!("http://127.0.0.1:{port}"), &member);
    assert_eq!(
        soon(&second, &["get", "key", "--consistency=s"]),
        "key\nvalue\n"
    );
    assert_eq!(soon(&first, &["member", "list"]).lines().count(), 2);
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
    let server = Server::ours();
    let add = [
        "member",
        "add",
        "two",
        "--learner",
        "--peer-urls",
        "http://[::1]:1",
    ];
    let added = soon(&server, &add);
    let id = added
        .split_whitespace()
        .nth(1)
        .expect("output should contain the ID");
    let own = server.flag("--initial-advertise-peer-urls");
    let own = own.replace("127.0.0.1:", "LOCALHOST:0");
    for args in [
        [
            "member",
            "add",
            "three",
            "--peer-urls",
            "http://[0:0::01]:1",
        ],
        ["member", "add", "three", "--peer-urls", &own],
        ["member", "update", id, "--peer-urls", &own],
    ] {
        let logged = String::from_utf8_lossy(&ctl(&server, &args).stderr).into_owned();
        assert!(
            logged.contains("Peer URLs already exists"),
            "{args:?}: {logged}"
        );
    }
}
