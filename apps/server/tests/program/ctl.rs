//! Helpers for running the client commands.

use std::process::{Command, Output};
use std::time::{Duration, Instant};

use crate::bound::output;

const TIMEOUT: Duration = Duration::from_secs(60);

pub fn ctl(args: &[&str]) -> Output {
    output(Command::new(env!("CARGO_BIN_EXE_little-raft")).args(args))
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !holds() {
        assert!(
            started_at.elapsed() < TIMEOUT,
            "timed out waiting for {what}"
        );
        // Back off, because many conditions start a process.
        let backoff = started_at.elapsed() / 2;
        std::thread::sleep(backoff.clamp(Duration::from_millis(20), Duration::from_millis(400)));
    }
}

/// Repeats a command until it succeeds and returns its output.
pub fn soon(endpoints: &str, args: &[&str]) -> String {
    let mut logged = None;
    until(&format!("{args:?}"), || {
        let output = ctl(&[&["--endpoints", endpoints], args].concat());
        logged = output.status.success().then(|| text(&output.stdout));
        logged.is_some()
    });
    logged.expect("wait should have set a value")
}

/// Returns the rows of `member list`.
pub fn members(endpoints: &str) -> Vec<String> {
    let list = soon(endpoints, &["member", "list"]);
    list.lines().map(Into::into).collect()
}

/// Returns the rest of the line after `label`.
pub fn after<'a>(text: &'a str, label: &str) -> &'a str {
    let line = text.lines().find_map(|line| line.split_once(label));
    line.unwrap_or_else(|| panic!("no {label:?} in: {text}")).1
}

/// Returns the newest revision that the server reports.
pub fn revision(endpoint: &str) -> i64 {
    let shown = soon(endpoint, &["get", "key0", "--write-out=json"]);
    let number = after(&shown, "\"revision\":");
    let number = number
        .split([',', '}'])
        .next()
        .expect("value should be a number");
    number
        .trim_matches('"')
        .parse()
        .expect("value should be a number")
}
