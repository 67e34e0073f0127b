//! The authentication options of the client commands.

use std::io::{Read, Write};
use std::process::{Command, Stdio};

use littleraft_api::authpb::permission::Type;

use crate::accounts::Accounts;
use crate::common::timeouts::{TEST_TIMEOUT, wait_with_timeout};
use crate::common::{PROGRAM, Server};
use crate::ctl::{LONG_TIMEOUTS, retry, text};
use crate::terminal::terminal;
use crate::transcript::CHEAP_PASSWORDS;

/// Runs a command as `user`, and returns its output or error.
fn run(server: &Server, user: &str, command: &str, input: &str) -> String {
    let mut child = Command::new(PROGRAM)
        .args(["--endpoints", &server.client_url])
        .args(LONG_TIMEOUTS)
        .args(command.split(' '))
        .env("ETCDCTL_USER", user)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("process should start");
    let mut stdin = child.stdin.take().expect("stream should be piped");
    stdin.write_all(input.as_bytes()).expect("input should be written");
    drop(stdin);
    let output = wait_with_timeout(child, TEST_TIMEOUT);
    if output.status.success() { text(&output.stdout) } else { text(&output.stderr) }
}

#[test]
fn commands_authenticate_as_the_given_user() {
    let server = Server::single_with(&CHEAP_PASSWORDS);
    retry(&server.client_url, &["put", "a", "1"]);
    let accounts = Accounts::at(&server.client_url);
    accounts.add_role("reader");
    accounts.permit("reader", Type::Read, "a", "");
    accounts.add_user("ann", Some("one"));
    accounts.grant("ann", "reader");
    accounts.enable_with_root();
    for (user, command, input, expected) in [
        ("ann:one", "get a", "", "a\n1\n"),
        // The password is read from the prompt.
        ("ann", "get a", "one\n", "a\n1\n"),
        ("ann", "get a --password=one", "", "a\n1\n"),
        ("ann:one", "put a 2", "", "permission denied"),
        ("ann:wrong", "get a", "", "invalid user ID or password"),
        ("", "get a", "", "user name is empty"),
    ] {
        let printed = run(&server, user, command, input);
        assert!(printed.contains(expected), "{user}, {command}: {printed}");
    }
    accounts.disable();
    assert_eq!(run(&server, "ann:wrong", "get a", ""), "a\n1\n");
}

#[test]
fn password_prompt_disables_echo() {
    let (mut keyboard, terminal) = terminal();
    let mut child = Command::new(PROGRAM)
        .args(["--endpoints=127.0.0.1:1", "--user=ann", "get", "a"])
        .stdin(terminal.try_clone().expect("terminal should be cloned"))
        .stderr(Stdio::piped())
        .spawn()
        .expect("process should start");
    let mut prompt = [0; 10];
    let stderr = child.stderr.as_mut().expect("stream should be piped");
    stderr.read_exact(&mut prompt).expect("prompt should appear");
    assert_eq!(text(&prompt), "Password: ");
    keyboard.write_all(b"secret\n").expect("input should be written");
    // There is no server at this endpoint.
    assert_eq!(wait_with_timeout(child, TEST_TIMEOUT).status.code(), Some(1));
    // Echo is enabled again.
    keyboard.write_all(b"open\n").expect("input should be written");
    let mut output = [0; 8];
    keyboard.read_exact(&mut output).expect("terminal should have output");
    assert_eq!(text(&output), "\r\nopen\r\n");
    drop(terminal);
}
