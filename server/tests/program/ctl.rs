//! Helpers for running the client commands.

use std::process::{Command, Output};

use littleraft_test_support::{until, until_some};

use crate::common::PROGRAM;
use crate::common::timeouts::output;

/// Client timeouts that exceed the server's, so that a busy host does not reach them.
pub const LONG_TIMEOUTS: [&str; 2] = ["--dial-timeout=30s", "--command-timeout=30s"];
/// The errors of commands that are not idempotent, if they have already taken effect.
const ALREADY_DONE: [&str; 3] =
    ["Peer URLs already exists", "member not found", "can only promote a learner member:"];

/// Runs the binary. With `--endpoints`, it gets long timeouts unless `args` has
/// `--command-timeout`.
pub fn ctl(args: &[&str]) -> Output {
    let mut command = Command::new(PROGRAM);
    let has = |flag: &str| args.iter().any(|arg| arg.starts_with(flag));
    if has("--endpoints") && !has("--command-timeout") {
        command.args(LONG_TIMEOUTS);
    }
    output(command.args(args))
}

/// Runs a client command once.
pub fn ctl_at(endpoints: &str, args: &[&str]) -> Output {
    ctl(&[&["--endpoints", endpoints], args].concat())
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Repeats a command until it succeeds and returns its output. The output is empty if the command
/// is not idempotent and an attempt that timed out has taken effect.
pub fn retry(endpoints: &str, args: &[&str]) -> String {
    let mut printed = String::new();
    let mut has_timed_out = false;
    until(&format!("{args:?}"), || {
        let output = ctl_at(endpoints, args);
        let error = text(&output.stderr);
        // The test harness shows this only if the test fails.
        eprint!("{error}");
        printed = text(&output.stdout);
        has_timed_out |= error.contains("request timed out");
        let is_done = has_timed_out && ALREADY_DONE.iter().any(|done| error.contains(done));
        output.status.success() || is_done
    });
    printed
}

/// Repeats a command that must fail until its error contains `reason`, because an election can
/// cause other errors. Returns the output of the last attempt.
pub fn rejected(endpoints: &str, args: &[&str], reason: &str) -> Output {
    until_some(&format!("{args:?} to fail with {reason:?}"), || {
        let output = ctl_at(endpoints, args);
        assert!(!output.status.success(), "{args:?}: {output:?}");
        let error = text(&output.stderr);
        eprint!("{error}");
        error.contains(reason).then_some(output)
    })
}

/// Returns the rows of `member list`.
pub fn members(endpoints: &str) -> Vec<String> {
    let list = retry(endpoints, &["member", "list"]);
    list.lines().map(Into::into).collect()
}

/// Returns the rest of the line after `label`.
pub fn after<'a>(text: &'a str, label: &str) -> &'a str {
    let line = text.lines().find_map(|line| line.split_once(label));
    line.unwrap_or_else(|| panic!("no {label:?} in: {text}")).1
}

/// Returns the newest revision that the server reports.
pub fn revision(endpoint: &str) -> i64 {
    let output = retry(endpoint, &["get", "key0", "--write-out=json"]);
    let number = after(&output, "\"revision\":");
    let number = number.split([',', '}']).next().expect("value should be a number");
    number.trim_matches('"').parse().expect("value should be a number")
}
