//! Reports tests that are skipped because the host lacks a prerequisite.

use std::io::{self, Write};
use std::thread;

/// Reports why the current test is skipped. Panics if `LITTLE_RAFT_SKIP_NOTHING` is set.
pub fn skipped(reason: &str) {
    let current = thread::current();
    let test = current.name().unwrap_or("a test");
    let message = format!("skipped in {test}: {reason}");
    assert!(std::env::var_os("LITTLE_RAFT_SKIP_NOTHING").is_none(), "{message}");
    // This writes to the real standard error, because the test harness would hide captured output.
    let _ = writeln!(io::stderr(), "{message}");
}
