//! Runs our user and role commands against a real etcd. The output must match etcdctl's.
//!
//! `LITTLE_RAFT_ETCD` is the path of etcd's binary, as in `differential.rs`.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::bound::{BOUND, ended};
use crate::common::Server;
use crate::common::skipped::skipped;
use crate::ctl::{soon, text};
use crate::terminal::terminal;

/// Runs a command as `user`, and returns its output or error.
fn run(server: &Server, user: &str, command: &str, input: &str) -> String {
    let mut child = Command::new(env!("CARGO_BIN_EXE_little-raft"))
        .args(["--endpoints", &server.client_url])
        .args(command.split(' '))
        .env("ETCDCTL_USER", user)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("process should start");
    let mut stdin = child.stdin.take().expect("stream should be piped");
    stdin
        .write_all(input.as_bytes())
        .expect("input should be written");
    drop(stdin);
    let output = ended(child, BOUND);
    if output.status.success() {
        text(&output.stdout)
    } else {
        text(&output.stderr)
    }
}

#[test]
fn user_and_role_commands_match_etcdctl() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    let server = Server::etcd(Path::new(&etcd));
    soon(&server.client_url, &["put", "a", "1"]);
    let say = |user: &str, command: &str, input: &str, printed: &str| {
        assert_eq!(run(&server, user, command, input), printed, "{command}");
    };
    for (command, input, printed) in [
        (
            "auth status",
            "",
            "Authentication Status: false\nAuthRevision: 1\n",
        ),
        ("user add root:pw", "", "User root created\n"),
        ("user add ann", "one\none\n", "User ann created\n"),
        (
            "user add bob --interactive=false",
            "two\n",
            "User bob created\n",
        ),
        (
            "user add eve --new-user-password=3",
            "",
            "User eve created\n",
        ),
        ("user add sue --no-password", "", "User sue created\n"),
        ("user passwd bob", "new\nnew\n", "Password updated\n"),
        ("user delete sue", "", "User sue deleted\n"),
        ("user list", "", "ann\nbob\neve\nroot\n"),
        ("role add r", "", "Role r created\n"),
        ("role add s", "", "Role s created\n"),
        ("role delete s", "", "Role s deleted\n"),
        ("role list", "", "r\n"),
        ("role grant-permission r read a", "", "Role r updated\n"),
        ("role grant-permission r write b d", "", "Role r updated\n"),
        (
            "role grant-permission r READWRITE p --prefix",
            "",
            "Role r updated\n",
        ),
        (
            "role grant-permission r read z --from-key",
            "",
            "Role r updated\n",
        ),
        (
            "role get r",
            "",
            "Role r\nKV Read:\n\ta\n\t[p, q) (prefix p)\n\t[z, <open ended>\n\
             KV Write:\n\t[b, d)\n\t[p, q) (prefix p)\n",
        ),
        (
            "role revoke-permission r z --from-key",
            "",
            "Permission of range [z, <open ended> is revoked from role r\n",
        ),
        (
            "role revoke-permission r b d",
            "",
            "Permission of range [b, d) is revoked from role r\n",
        ),
        (
            "user grant-role ann r",
            "",
            "Role r is granted to user ann\n",
        ),
        (
            "user grant-role eve r",
            "",
            "Role r is granted to user eve\n",
        ),
        (
            "user revoke-role eve r",
            "",
            "Role r is revoked from user eve\n",
        ),
        ("user get ann", "", "User: ann\nRoles: r\n"),
        ("user get eve", "", "User: eve\nRoles:\n"),
        (
            "user get ann --detail",
            "",
            "User: ann\n\nRole r\nKV Read:\n\ta\n\t[p, q) (prefix p)\nKV Write:\n\t[p, q) (prefix p)\n",
        ),
        ("auth enable", "", "Authentication Enabled\n"),
    ] {
        say("", command, input, printed);
    }
    for (user, command, input, printed) in [
        ("ann:one", "get a", "", "a\n1\n"),
        ("ann:one", "put p1 x", "", "OK\n"),
        // The password is read from the prompt.
        ("bob", "user get bob", "new\n", "User: bob\nRoles:\n"),
        ("ann", "get a --password=one", "", "a\n1\n"),
        ("root:pw", "lock door echo held", "", "held\n"),
        ("root:pw", "user get root", "", "User: root\nRoles: root\n"),
        ("root:pw", "auth disable", "", "Authentication Disabled\n"),
        // Credentials are no longer checked.
        ("ann:wrong", "get a", "", "a\n1\n"),
    ] {
        say(user, command, input, printed);
    }
}

#[test]
fn errors_include_the_user_or_role() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    let server = Server::etcd(Path::new(&etcd));
    soon(&server.client_url, &["put", "a", "1"]);
    for (user, command, input, error) in [
        (
            "",
            "user add ann",
            "one\ntwo\n",
            "given passwords are different",
        ),
        ("", "user add ann", "\n", "empty password"),
        ("", "user add :pw", "", "empty user name is not allowed"),
        (
            "",
            "user get ann",
            "",
            "user name not found: ann; run `user list`",
        ),
        (
            "",
            "role get r",
            "",
            "role name not found: r; run `role list`",
        ),
        ("", "user add root:pw", "", ""),
        ("", "auth enable", "", ""),
        ("", "get a", "", "user name is empty"),
        (
            "root:no",
            "get a",
            "",
            "authentication failed, invalid user ID or password",
        ),
        ("root:pw", "user add ann:x", "", ""),
        ("ann:x", "get a", "", "permission denied"),
        ("ann:x", "lock door true", "", "permission denied"),
    ] {
        let logged = run(&server, user, command, input);
        assert!(logged.contains(error), "{command}: {logged}");
    }
}

#[test]
fn password_prompt_disables_echo() {
    let (mut keyboard, terminal) = terminal();
    let mut child = Command::new(env!("CARGO_BIN_EXE_little-raft"))
        .args(["--endpoints=127.0.0.1:1", "--user=ann", "get", "a"])
        .stdin(terminal.try_clone().expect("terminal should be cloned"))
        .stderr(Stdio::piped())
        .spawn()
        .expect("process should start");
    let mut question = [0; 10];
    let asks = child.stderr.as_mut().expect("stream should be piped");
    asks.read_exact(&mut question)
        .expect("prompt should appear");
    assert_eq!(text(&question), "Password: ");
    keyboard
        .write_all(b"secret\n")
        .expect("input should be written");
    // There is no server at this endpoint.
    assert_eq!(ended(child, BOUND).status.code(), Some(1));
    // Echo is enabled again.
    keyboard
        .write_all(b"open\n")
        .expect("input should be written");
    let mut shown = [0; 8];
    keyboard
        .read_exact(&mut shown)
        .expect("terminal should have output");
    assert_eq!(text(&shown), "\r\nopen\r\n");
    drop(terminal);
}
